package kernel

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"
)

// TCPPeer is the other end of a socket. getpeername(2) does not report it before a connection is
// made, nor once no process has the socket open.
type TCPPeer struct {
	Cookie        uint64 // of the socket, as SockCookie returns it
	Local, Remote netip.AddrPort
}

// TCPPeers lists the other ends of the sockets of a family that are in certain states.
//
// Expected errors: *Error with ENOENT (no sock_diag). Source: sock_diag(7), struct
// inet_diag_sockid.
func (s *Sys) TCPPeers(netns, family int, states ...uint8) (out []TCPPeer, err error) {
	mask := uint32(0)
	for _, st := range states {
		mask |= 1 << st
	}
	err = s.do("sock_diag", 0, func() error {
		return withDiag(netns, func(fd int) error {
			ids, err := diagDump(fd, family, mask)
			for _, id := range ids {
				from, to := netip.AddrFrom16([16]byte(id[4:])).Unmap(), netip.AddrFrom16([16]byte(id[20:])).Unmap()
				if family == unix.AF_INET {
					from, to = netip.AddrFrom4([4]byte(id[4:])), netip.AddrFrom4([4]byte(id[20:]))
				}
				out = append(out, TCPPeer{
					Cookie: uint64(binary.NativeEndian.Uint32(id[40:])) | uint64(binary.NativeEndian.Uint32(id[44:]))<<32,
					Local:  netip.AddrPortFrom(from, binary.BigEndian.Uint16(id)),
					Remote: netip.AddrPortFrom(to, binary.BigEndian.Uint16(id[2:])),
				})
			}
			return err
		})
	})
	return out, err
}
