package sockopt

import (
	"encoding/binary"
	"errors"

	"golang.org/x/sys/unix"
)

// sticky is the key of the interface that IPV6_PKTINFO names for all datagrams (RFC 3542, 6.1).
const sticky = "v6_sticky_pktinfo"

// heedsSticky reports whether that option has an effect on the socket.
func (s Socket) heedsSticky() (bool, error) {
	if s.Kind != UDP || s.Family != unix.AF_INET6 {
		return false, nil
	}
	bound, err := s.Sys.SockString(s.FD, unix.SOL_SOCKET, unix.SO_BINDTODEVICE)
	return err == nil && bound == "", err
}

func (s Socket) readSticky() (name, why string, err error) {
	if heeds, err := s.heedsSticky(); !heeds {
		return "", "", err
	}
	index, err := s.Sys.StickyInterface(s.FD)
	if err != nil || index == 0 {
		return "", "", err
	}
	if name, err = s.Sys.InterfaceName(s.FD, index); errors.Is(err, unix.ENODEV) {
		return "", "IPV6_PKTINFO names an interface that was not found", nil
	}
	return name, "", err
}

func (s Socket) writeSticky(name string) error {
	heeds, err := s.heedsSticky()
	if !heeds {
		return err
	}
	index := 0
	if name != "" {
		if index, err = s.Sys.InterfaceIndex(s.FD, name); err != nil {
			return err
		}
	}
	info := binary.LittleEndian.AppendUint32(make([]byte, 16), uint32(index)) //nolint:gosec // the kernel's own number
	return s.Sys.SetSockString(s.FD, unix.IPPROTO_IPV6, unix.IPV6_PKTINFO, string(info))
}
