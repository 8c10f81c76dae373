package stream

import (
	"context"
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/stream/sockopt"
)

// enter bounds the buffers of a new connection, so that their bytes fit a second time, and records it.
func (h *Hosted) enter(fd int, virtual, actual flow, deep bool, sent uint32) (_ *promotion, err error) {
	m := &move{end: &end{sys: h.sys}, host: fd}
	m.tcp, virtual = h.nameEnd(virtual)
	m.tcp.Options = map[string]int{}
	for name, option := range map[string][2]int{
		optSndBuf: {unix.SOL_SOCKET, unix.SO_SNDBUF}, optRcvBuf: {unix.SOL_SOCKET, unix.SO_RCVBUF}, optNotSent: {unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT},
	} {
		if m.tcp.Options[name], err = h.sys.SockInt(fd, option[0], option[1]); err != nil {
			return nil, err
		}
	}
	m.tcp.Family, err = h.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	cookie, cookieErr := h.sys.SockCookie(fd)
	if err := errors.Join(err, cookieErr); err != nil {
		return nil, err
	}
	m.to = &promotion{
		was: m.tcp, local: virtual.local, remote: virtual.remote, actual: actual, room: h.room, ours: bounded(h.room), sent: sent, place: -1, guard: -1,
	}
	if deep {
		err = m.deepen(h.promotions)
	} else {
		err = boundBuffers(h.sys, fd, h.room)
	}
	if err == nil {
		h.add(cookie, m.to)
	}
	return m.to, err
}

// isSelf reports whether an address is one of this pod. h may be nil.
func (h *Hosted) isSelf(a netip.Addr) bool { return h != nil && (a == h.self || a.IsLoopback()) }

// join is Hosts.Join, also for the two ends of a connection within the pod.
func (t *promotions) join(ctx context.Context, pod netip.Addr, name string) (int, error) {
	if !t.hosted.isSelf(pod) {
		return t.hosts.Join(ctx, pod, name)
	}
	mine := make(chan int)
	theirs, second := t.hosted.meetings.LoadOrStore(name, mine)
	if !second {
		defer t.hosted.meetings.CompareAndDelete(name, mine)
		select {
		case fd := <-mine:
			return fd, nil
		case <-ctx.Done():
			return -1, context.Cause(ctx)
		}
	}
	client, server, err := loopbackPair(t.sys)
	if err != nil {
		return -1, err
	}
	select {
	case theirs.(chan int) <- server: //nolint:forcetypeassert // the map has nothing else
		return client, nil
	case <-ctx.Done():
		return -1, errors.Join(context.Cause(ctx), t.sys.Close(client), t.sys.Close(server))
	}
}

// loopbackPair returns the two ends of a new connection. Connections of other users are turned away.
func loopbackPair(sys *kernel.Sys) (client, server int, err error) {
	listener, err := sys.Socket(-1, unix.AF_INET)
	if err != nil {
		return -1, -1, err
	}
	defer func() { _ = sys.Close(listener) }() // it has no bytes
	if client, err = sys.Socket(-1, unix.AF_INET); err != nil {
		return -1, -1, err
	}
	err = errors.Join(sys.Bind(listener, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}), sys.Listen(listener, unix.SOMAXCONN))
	at, nameErr := sys.SockName(listener)
	if err = errors.Join(err, nameErr); err == nil {
		err = sys.Connect(client, at)
	}
	want, nameErr := kernel.AddrOf(sys.SockName(client))
	for err = errors.Join(err, nameErr); err == nil; {
		var ready int16
		if ready, err = sys.Poll(listener, unix.POLLIN, int(connectLimit.Milliseconds())); ready == 0 {
			err = errors.Join(err, kernel.ErrTimeout)
			break
		}
		var from unix.Sockaddr
		if server, from, err = unix.Accept4(listener, unix.SOCK_CLOEXEC); err != nil {
			break
		}
		if have, _ := kernel.AddrPort(from); have == want { // it is of that family
			return client, server, nil
		}
		err = sys.Close(server)
	}
	return -1, -1, errors.Join(err, sys.Close(client))
}

// bounded returns the sizes that boundBuffers gives, as getsockopt reports them.
func bounded(room int) map[string]int {
	return map[string]int{sockopt.SndBuf: room / 8 * 2, sockopt.RcvBuf: room / 4 * 2} // the kernel doubles what is set
}

// boundBuffers sets even sizes that happen to be right, so that the kernel does not tune them. The window does not follow
// by itself.
func boundBuffers(sys *kernel.Sys, fd, room int) error {
	return errors.Join(sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, room/8), sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, room/4),
		sys.SetSockInt(fd, unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP, room/2))
}
