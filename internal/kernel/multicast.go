package kernel

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"
)

// InterfaceIndex returns the number of an interface in the network namespace of a
// socket.
//
// Expected errors: *Error with ENODEV.
func (s *Sys) InterfaceIndex(fd int, name string) (int, error) {
	return get(s, "ioctl SIOCGIFINDEX", 0, func() (int, error) {
		r, err := unix.NewIfreq(name)
		if err != nil {
			return 0, err
		}
		err = unix.IoctlIfreq(fd, unix.SIOCGIFINDEX, r)
		return int(r.Uint32()), err
	})
}

// InterfaceName is the inverse of InterfaceIndex.
func (s *Sys) InterfaceName(fd, index int) (string, error) {
	return get(s, "ioctl SIOCGIFNAME", 0, func() (string, error) {
		r, err := unix.NewIfreq("?") // replaced
		if err != nil {
			return "", err
		}
		r.SetUint32(uint32(index)) //nolint:gosec // the kernel's own number
		err = unix.IoctlIfreq(fd, unix.SIOCGIFNAME, r)
		return r.Name(), err
	})
}

// JoinGroup makes a socket a member of a multicast group on an interface.
//
// Expected errors: *Error with EADDRINUSE (already a member), ENOBUFS (member of
// too many groups).
func (s *Sys) JoinGroup(fd int, group netip.Addr, index int) error {
	return s.membership(fd, group, index, unix.IP_ADD_MEMBERSHIP, unix.IPV6_JOIN_GROUP)
}

// LeaveGroup undoes JoinGroup.
func (s *Sys) LeaveGroup(fd int, group netip.Addr, index int) error {
	return s.membership(fd, group, index, unix.IP_DROP_MEMBERSHIP, unix.IPV6_LEAVE_GROUP)
}

func (s *Sys) membership(fd int, group netip.Addr, index, v4, v6 int) error {
	return s.do("setsockopt multicast group", 0, func() error {
		if group.Is4() {
			return unix.SetsockoptIPMreqn(fd, unix.IPPROTO_IP, v4, &unix.IPMreqn{Multiaddr: group.As4(), Ifindex: int32(index)}) //nolint:gosec // the kernel's own number
		}
		return unix.SetsockoptIPv6Mreq(fd, unix.IPPROTO_IPV6, v6, &unix.IPv6Mreq{Multiaddr: group.As16(), Interface: uint32(index)}) //nolint:gosec // likewise
	})
}

// GroupFiltered reports whether a member of a group receives from only some of its senders.
//
// Expected errors: *Error with EADDRNOTAVAIL (not a member).
// Source: struct group_filter of linux/in.h.
func (s *Sys) GroupFiltered(fd int, group netip.Addr, index int) (bool, error) {
	const (
		getFilter = 48 // MCAST_MSFILTER
		exclude   = 0
		address   = 8             // after the interface and padding
		mode      = address + 128 // sockaddr_storage
		sources   = mode + 4
	)
	b := make([]byte, sources+4)
	binary.NativeEndian.PutUint32(b, uint32(index)) //nolint:gosec // the kernel's own number
	level := unix.IPPROTO_IP
	if group.Is4() {
		binary.NativeEndian.PutUint16(b[address:], unix.AF_INET)
		copy(b[address+4:], group.AsSlice())
	} else {
		level = unix.IPPROTO_IPV6
		binary.NativeEndian.PutUint16(b[address:], unix.AF_INET6)
		copy(b[address+8:], group.AsSlice())
	}
	err := s.do("getsockopt MCAST_MSFILTER", 0, func() error { return getsockoptBytes(fd, level, getFilter, b) })
	return binary.NativeEndian.Uint32(b[mode:]) != exclude || binary.NativeEndian.Uint32(b[sources:]) != 0, err
}
