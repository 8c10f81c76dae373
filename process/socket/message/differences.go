package message

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/datagram"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// Differences names how the unix, UDP or netlink socket fd differs from want: in family and
// type, in its address, and in options that are numbers. Queues are not read. For other
// descriptions it finds nothing.
func Differences(sys *kernel.Sys, fd int, want *image.Description) (list []string, err error) {
	differs := func(what string, is, was any, failed error) {
		if err = errors.Join(err, failed); failed == nil && is != was {
			list = append(list, fmt.Sprintf("%s %v, not %v", what, is, was))
		}
	}
	number := func(what string, option, was int) {
		is, failed := sys.SockInt(fd, unix.SOL_SOCKET, option)
		differs(what, is, was, failed)
	}
	var s sockopt.Socket
	var set image.SocketOptions
	switch {
	case want.Unix != nil:
		s, set = options(sys, fd, unix.AF_UNIX), want.Unix.SocketOptions
		number("type", unix.SO_TYPE, want.Unix.Type)
		listens := 0
		if want.Unix.Listen {
			listens = 1
		}
		number("listening", unix.SO_ACCEPTCONN, listens)
	case want.UDP != nil:
		s, set = options(sys, fd, want.UDP.Family), want.UDP.SocketOptions
		set.Options = datagram.OmitHost(set.Options)
		if datagram.IsRelayed(sys, fd) { // the relay has its address
			delete(set.Options, sockopt.V6Only)
			break
		}
		name, _, _, failed := UDPName(sys, fd)
		was := want.UDP.Local
		if isClient(want.UDP) { // only its port is kept on another machine
			name, was = name[strings.LastIndex(name, ":")+1:], was[strings.LastIndex(was, ":")+1:]
		}
		differs("address", name, was, failed)
	case want.Netlink != nil:
		s, set = netlinkOptions(sys, fd), want.Netlink.SocketOptions
		own, failed := netlinkAddress(sys.SockName(fd))
		differs("port", own.Pid, want.Netlink.Port, failed)
	default:
		return nil, nil
	}
	if number("family", unix.SO_DOMAIN, s.Family); err != nil || len(list) > 0 {
		return list, err
	}
	now, err := s.Numbers()
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if was, ok := set.Options[name]; ok {
			differs("option "+name, now[name], was, nil)
		}
	}
	return list, err
}
