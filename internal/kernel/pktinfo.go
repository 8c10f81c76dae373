package kernel

import (
	"errors"

	"golang.org/x/sys/unix"
)

// StickyInterface returns the interface that IPV6_PKTINFO has set for all datagrams of an IPv6 UDP
// socket: 0 for none, -1 for one that is gone. Linux ignores the address in that option.
//
// No getsockopt(2) tells it, but sendmsg(2) answers EINVAL when a message names another interface.
// MSG_PROBE sends nothing, and MSG_MORE keeps a datagram that was begun from going out.
// Source: net/ipv6/datagram.c, ip6_datagram_send_ctl.
//
// Precondition: the socket is not bound to a device, which would take precedence.
//
// Expected errors: *Error.
func (s *Sys) StickyInterface(fd int) (index int, err error) {
	err = s.do("sendmsg IPV6_PKTINFO", 0, func() error {
		local, err := unix.Getsockname(fd)
		if err != nil {
			return err
		}
		index = stickyInterface(fd)
		if in6, ok := local.(*unix.SockaddrInet6); ok && in6.Port == 0 {
			return disconnect(fd) // gives up the port that sendmsg has chosen
		}
		return nil
	})
	return index, err
}

func stickyInterface(fd int) int {
	const probe, none, highest = 0x10, 1<<31 - 1, 1 << 16 // MSG_PROBE
	fits := func(index uint32) bool {
		to := &unix.SockaddrInet6{Port: 9, Addr: [16]byte{15: 1}}
		_, err := unix.SendmsgN(fd, []byte{0}, unix.PktInfo6(&unix.Inet6Pktinfo{Ifindex: index}), to, probe|unix.MSG_MORE|unix.MSG_DONTWAIT)
		return !errors.Is(err, unix.EINVAL) // every other outcome is decided after the comparison
	}
	if fits(none) {
		return 0
	}
	for index := 1; index <= highest; index++ {
		if fits(uint32(index)) {
			return index
		}
	}
	return -1
}
