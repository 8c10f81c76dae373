package kernel

import (
	"errors"

	"golang.org/x/sys/unix"
)

// NetlinkSocket makes a netlink socket without a port.
//
// Expected errors: *Error with EPROTONOSUPPORT.
func (s *Sys) NetlinkSocket(typ, protocol int) (int, error) {
	return s.getFD("socket", 0, func() (int, error) { return unix.Socket(unix.AF_NETLINK, typ|unix.SOCK_CLOEXEC, protocol) })
}

// NetlinkGroups returns the multicast groups that a netlink socket has joined, ascending.
// Source: netlink(7), NETLINK_LIST_MEMBERSHIPS.
func (s *Sys) NetlinkGroups(fd int) ([]int, error) {
	bits := make([]byte, 128) // only generic netlink can have more than 64 groups
	err := s.do("getsockopt", 0, func() error {
		return getsockoptBytes(fd, unix.SOL_NETLINK, unix.NETLINK_LIST_MEMBERSHIPS, bits)
	})
	var groups []int
	for i := range 8 * len(bits) {
		if bits[i/8]>>(i%8)&1 != 0 {
			groups = append(groups, i+1)
		}
	}
	return groups, err
}

// NetlinkDrain discards what a netlink socket has not read: messages, the rest of a
// list that the kernel is sending, and the report that messages were dropped.
func (s *Sys) NetlinkDrain(fd int) error {
	return s.do("recv", 0, func() error {
		for {
			_, _, err := unix.Recvfrom(fd, nil, unix.MSG_DONTWAIT)
			if errors.Is(err, unix.EAGAIN) {
				return nil
			}
			if err != nil && !errors.Is(err, unix.ENOBUFS) {
				return err
			}
		}
	})
}
