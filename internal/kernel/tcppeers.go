package kernel

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"
)

// TCPPeers lists the other ends of the sockets of a family that are in certain states.
//
// Expected errors: *Error with ENOENT (no sock_diag). Source: sock_diag(7), struct
// inet_diag_sockid.
func (s *Sys) TCPPeers(netns, family int, states ...uint8) (out []netip.AddrPort, err error) {
	mask := uint32(0)
	for _, st := range states {
		mask |= 1 << st
	}
	err = s.do("sock_diag", 0, func() error {
		return withDiag(netns, func(fd int) error {
			ids, err := diagDump(fd, family, mask)
			for _, id := range ids {
				to := netip.AddrFrom16([16]byte(id[20:])).Unmap()
				if family == unix.AF_INET {
					to = netip.AddrFrom4([4]byte(id[20:]))
				}
				out = append(out, netip.AddrPortFrom(to, binary.BigEndian.Uint16(id[2:])))
			}
			return err
		})
	})
	return out, err
}
