package message

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// DescribeNetlink describes a netlink socket. why is not empty when the socket cannot
// come back as it is now; protocol and port are set all the same. Source: netlink(7).
func DescribeNetlink(sys *kernel.Sys, fd int) (n *image.NetlinkEnd, why string, err error) {
	n = &image.NetlinkEnd{}
	var errs [5]error
	var peer unix.SockaddrNetlink
	n.Type, errs[0] = sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	n.Protocol, errs[1] = sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	n.Groups, errs[2] = sys.NetlinkGroups(fd)
	own, err := netlinkAddress(sys.SockName(fd))
	peer, errs[3] = netlinkAddress(sys.PeerName(fd))
	n.Port, n.PeerPort, n.PeerGroups = own.Pid, peer.Pid, peer.Groups
	n.SocketOptions, why, errs[4] = netlinkOptions(sys, fd).Read()
	if err := errors.Join(err, errors.Join(errs[:]...)); err != nil || why != "" {
		return n, why, err
	}
	switch n.Protocol {
	case unix.NETLINK_ROUTE, unix.NETLINK_SOCK_DIAG, unix.NETLINK_KOBJECT_UEVENT, unix.NETLINK_RDMA, unix.NETLINK_USERSOCK:
	default: // the kernel keeps more state for such a port, or renumbers its services at each boot
		return n, fmt.Sprintf("netlink sockets of protocol %d are not supported", n.Protocol), nil
	}
	// Messages from the kernel cannot be sent again. While it sends a list, part of the list is always queued.
	ready, err := sys.Poll(fd, unix.POLLIN, 0)
	if ready&(unix.POLLIN|unix.POLLERR) != 0 {
		why = "a netlink socket has messages that were not read"
	}
	return n, why, err
}

func netlinkAddress(sa unix.Sockaddr, err error) (unix.SockaddrNetlink, error) {
	if a, ok := sa.(*unix.SockaddrNetlink); ok {
		return *a, err
	}
	return unix.SockaddrNetlink{}, errors.Join(err, unix.EAFNOSUPPORT)
}

func netlinkOptions(sys *kernel.Sys, fd int) sockopt.Socket {
	return sockopt.Socket{Sys: sys, FD: fd, Kind: sockopt.Netlink, Family: unix.AF_NETLINK}
}

// MakeNetlink makes a netlink socket with the port of want, because programs check the port in every
// answer. ResetNetlink does the rest.
//
// Expected errors: EADDRINUSE (another program has the port).
func MakeNetlink(sys *kernel.Sys, want *image.NetlinkEnd) (int, error) {
	fd, err := sys.NetlinkSocket(want.Type, want.Protocol)
	if err != nil || want.Port == 0 {
		return fd, err
	}
	if err := sys.Bind(fd, &unix.SockaddrNetlink{Pid: want.Port}); err != nil {
		return -1, errors.Join(fmt.Errorf("netlink port %d: %w", want.Port, err), unix.Close(fd))
	}
	return fd, nil
}

// ResetNetlink empties a netlink socket that has the protocol and port of want, and
// gives it the groups, peer and options of want.
//
// Expected errors: EPERM (a group or a peer needs a capability).
func ResetNetlink(sys *kernel.Sys, fd int, want *image.NetlinkEnd) error {
	have, _, err := DescribeNetlink(sys, fd)
	if err != nil {
		return err
	}
	// Leave all groups first, so that the queue stops growing.
	if err := changeGroups(sys, fd, unix.NETLINK_DROP_MEMBERSHIP, have.Groups); err != nil {
		return err
	}
	if err := sys.NetlinkDrain(fd); err != nil {
		return err
	}
	if have.PeerPort != want.PeerPort || have.PeerGroups != want.PeerGroups {
		if err := sys.Connect(fd, &unix.SockaddrNetlink{Pid: want.PeerPort, Groups: want.PeerGroups}); err != nil {
			return err
		}
	}
	if err := netlinkOptions(sys, fd).All(want.SocketOptions); err != nil {
		return err
	}
	return changeGroups(sys, fd, unix.NETLINK_ADD_MEMBERSHIP, want.Groups)
}

func changeGroups(sys *kernel.Sys, fd, how int, groups []int) error {
	for _, g := range groups {
		if err := sys.SetSockInt(fd, unix.SOL_NETLINK, how, g); err != nil {
			return fmt.Errorf("netlink group %d: %w", g, err)
		}
	}
	return nil
}
