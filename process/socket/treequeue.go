package socket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// A tree has no supervisor that could answer accept(2), but it has the clients. So a checkpoint accepts a queued connection,
// reads its bytes, and connects the client again; or a socket of its own, if the client has closed.

// inspectQueues finds the listeners whose queues have bytes or closed clients, and what keeps them from being captured.
func (set *Set) inspectQueues() error {
	waiting := map[*end]int{} // with the listeners that share its port
	for _, l := range set.ends {
		if l.tcp.State == stateListen && l.waiting > 0 {
			waiting[set.listenerOf(l.local)] += l.waiting
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	clients := set.indexPending()
	for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
		all, err := set.streams.sys.TCPPeers(set.streams.netns, family, stateEstablished, stateCloseWait)
		if err != nil {
			return err
		}
		for _, p := range all {
			l, f := set.listenerOf(p.Local), flow{p.Local, p.Remote}
			if waiting[l] == 0 {
				continue
			}
			if ours, err := set.inspectQueued(l, f, clients[f]); err != nil {
				return l.named("scan", err)
			} else if ours {
				waiting[l]--
			}
		}
	}
	for l, n := range waiting {
		if n > 0 {
			l.refuse(fmt.Sprintf("%d connections from outside of the process tree wait to be accepted", n), true)
		}
	}
	return nil
}

// indexPending returns the clients that wait to be accepted, by the addresses of their other ends.
func (set *Set) indexPending() map[flow]*end {
	clients := map[flow]*end{}
	for _, e := range set.ends {
		if e.tcp.Pending {
			clients[flow{e.remote, e.local}] = e
		}
	}
	return clients
}

// inspectQueued reports whether the connection f waits at listener l, and no process outside of the tree has its client.
func (set *Set) inspectQueued(l *end, f flow, client *end) (bool, error) {
	server, err := l.sys.TCPLookup(set.streams.netns, tuple(familyOf(f.local), f.local, f.remote))
	other, otherErr := l.sys.TCPLookup(set.streams.netns, tuple(familyOf(f.local), f.remote, f.local))
	here := f.remote.Addr().IsLoopback() || f.remote.Addr() == f.local.Addr()
	switch {
	case errors.Is(err, unix.ENOENT), server.Ino != 0, client == nil && (other.Ino != 0 || !here):
		return false, nil
	case err != nil, otherErr != nil && !errors.Is(otherErr, unix.ENOENT):
		return false, cmp.Or(err, otherErr)
	}
	size := int(server.Unread + other.Unacked)
	if server.State == stateCloseWait {
		size-- // the end of the stream
	}
	if size <= 0 && client != nil {
		return true, nil
	}
	// Until it is accepted, most of the bytes stay with the client. A connection within a machine starts with over 2 MB for them.
	room, err := readBufferLimit("tcp_wmem")
	if room = min(room, 2<<20); client != nil {
		room = min(room, client.tcp.Options[optSndBuf])
	}
	if l.requeues = true; size > room/2 || client != nil && client.flags&unix.O_ASYNC != 0 {
		l.refuse(fmt.Sprintf("%d bytes wait behind a connection that was not accepted yet", size), true)
	}
	return true, err
}

// captureQueues fills in image.TCPEnd.Queue. It goes on after the end of ctx, as bytes that were read would be lost.
func (set *Set) captureQueues(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainLimit)
	defer cancel()
	clients := set.indexPending()
	for _, l := range where(set.ends, func(l *end) bool { return l.tcp.State == stateListen && set.listenerOf(l.local).requeues }) {
		for range l.waiting { // each goes to the end of the queue
			if err := errors.Join(set.captureQueued(ctx, l, clients), set.files.Trim()); err != nil {
				return l.named("capture the queue of", err)
			}
		}
	}
	return nil
}

// captureQueued takes the oldest connection of a listener, and queues it again.
func (set *Set) captureQueued(ctx context.Context, l *end, clients map[flow]*end) error {
	server, ok, err := l.sys.Accept(l.fd())
	if err != nil || !ok {
		return err
	}
	var f flow
	f.local, _ = kernel.AddrOf(unix.Getsockname(server))  // it is a TCP socket
	f.remote, _ = kernel.AddrOf(unix.Getpeername(server)) // else reading fails
	t, client := &image.TCPEnd{Local: f.local.String(), Remote: f.remote.String(), Family: l.tcp.Family, Pending: true}, clients[f]
	t.Recv, err = readQueued(ctx, server, client)
	err = errors.Join(err, unix.SetsockoptLinger(server, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}), unix.Close(server))
	if l.tcp.Queue = append(l.tcp.Queue, t); client == nil {
		return errors.Join(err, set.streams.queueClosed(ctx, f.reverse(), t.Recv))
	}
	client.requeues = true
	err = errors.Join(err, redial(ctx, client.fd(), client.tcp.Family, f.reverse(), t.Recv))
	if finSent(client.tcp.State) {
		err = errors.Join(err, unix.Shutdown(client.fd(), unix.SHUT_WR))
	}
	return err
}

// readQueued reads all that a client has written. client is nil if it has closed.
func readQueued(ctx context.Context, server int, client *end) (all []byte, err error) {
	var sys *kernel.Sys
	for buf := make([]byte, 64<<10); ctx.Err() == nil; {
		left := 1
		if client != nil {
			left, err = sys.SockIoctl(client.fd(), unix.SIOCOUTQ)
		}
		n, ok, readErr := sys.Receive(server, buf)
		if err = errors.Join(err, readErr); err != nil || n == 0 && (ok || left == 0) {
			return all, err
		}
		if all = append(all, buf[:n]...); !ok {
			_, _ = sys.Poll(server, unix.POLLIN, 2) // it only waits
		}
	}
	return all, context.Cause(ctx)
}

// queueClosed leaves a connection in a listener's queue whose client has sent bytes and closed.
func (s *Streams) queueClosed(ctx context.Context, f flow, bytes []byte) error {
	fd, err := s.sys.Socket(s.netns, familyOf(f.remote))
	if err != nil {
		return err
	}
	return errors.Join(redial(ctx, fd, familyOf(f.remote), f, bytes), unix.Close(fd))
}

// redial connects a socket anew, from its old port if that is free, and writes bytes.
func redial(ctx context.Context, fd, family int, f flow, bytes []byte) error {
	var sys *kernel.Sys
	if err := sys.Disconnect(fd); err != nil {
		return err
	}
	_, _ = sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_ERROR) // reading clears the reset
	_ = sys.Bind(fd, kernel.Sockaddr(family, f.local))     // else it still has the port, or gets another
	if err := sys.StartConnect(fd, kernel.Sockaddr(family, f.remote)); err != nil {
		return err
	}
	if ready, err := sys.Poll(fd, unix.POLLOUT, int(drainLimit.Milliseconds())); ready == 0 {
		return cmp.Or(err, kernel.ErrTimeout)
	}
	_, err := sendAll(ctx, sys, fd, bytes)
	return err
}

// connectQueued makes the connections that wait to be accepted: in their order, where that was recorded.
func (c *connector) connectQueued(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, PortLimit+drainLimit)
	defer cancel()
	r, clients := c.r, map[Flow]*socket{}
	var queued []*image.TCPEnd
	for _, k := range r.sockets {
		if queued = append(queued, k.want.Queue...); k.want.Pending {
			clients[Flow{k.want.Remote, k.want.Local}] = k
		}
	}
	err := inTurn(r.live.files, queued, func(t *image.TCPEnd) error {
		k := clients[Flow{t.Local, t.Remote}]
		if k == nil {
			k = &socket{want: t}
			err := k.parse()
			if here, _ := r.streams.sys.HasAddress(k.local.Addr()); !here { // else connecting fails
				k.local = netip.AddrPortFrom(Substitute(k.local.Addr()), k.local.Port())
			}
			if err == nil {
				err = r.streams.queueClosed(ctx, flow{k.remote, k.local}, t.Recv)
			}
			return k.named("connect", err)
		}
		err := c.client(ctx, k, k.remote)
		if err == nil {
			_, err = sendAll(ctx, k.sys, k.fd(), t.Recv)
		}
		return k.named("connect", err)
	})
	if err != nil {
		return err
	}
	return inTurn(r.live.files, where(r.sockets, func(k *socket) bool { return k.connected() && k.want.Pending && k.file == nil }), func(k *socket) error {
		return k.named("connect", c.client(ctx, k, k.remote))
	})
}
