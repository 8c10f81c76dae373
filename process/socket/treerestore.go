package socket

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/process/socket/sockopt"
)

// How long the parts of a connection that is made anew may take.
const (
	// connectLimit is for the three steps of the handshake, which need no
	// network.
	connectLimit = 5 * time.Second
	// forgetLimit is how long to wait until the kernel forgets old connections
	// with the same addresses: on loopback it does after a second.
	forgetLimit = 3 * time.Second
)

// restoreTree puts the sockets of a tree back: see NewTree. Connections whose two
// ends can both stay are emptied; all others are connected anew.
func (r *Restored) restoreTree(ctx context.Context) error {
	r.began = time.Now()
	for _, e := range r.rec.Ends {
		if _, err := r.add(e); err != nil {
			return err
		}
	}
	if err := r.relocate(); err != nil {
		return err
	}
	r.pairUp()
	files := r.live.files
	kept, err := r.match(ctx)
	if err == nil {
		err = r.live.cut(ctx, kept)
	}
	if err == nil {
		err = inTurn(files, where(r.sockets, func(k *socket) bool { return !k.fresh }), func(k *socket) error {
			return k.named("empty", k.empty(ctx))
		})
	}
	if err == nil {
		err = inTurn(files, where(r.sockets, func(k *socket) bool { return !k.connected() }), func(k *socket) error {
			return k.named("make", r.plain(ctx, k))
		})
	}
	if err != nil {
		return err
	}
	if err := r.connectAll(ctx); err != nil {
		return err
	}
	r.streams.log.Debug().Int("sockets", len(r.sockets)).
		Int64("size_bytes", r.rec.Bytes()).Msg("connections of a tree put back")
	return nil
}

// pairUp joins the two ends of every connection, and lists the listeners.
func (r *Restored) pairUp() {
	ends := map[flow]*socket{}
	r.listeners = map[uint16][]*socket{}
	for _, k := range r.sockets {
		if k.listens() {
			r.listeners[k.local.Port()] = append(r.listeners[k.local.Port()], k)
		}
		if k.want.Remote != "" {
			ends[flow{k.local, k.remote}] = k
		}
	}
	for _, k := range r.sockets {
		if k.want.Remote != "" && !k.want.Pending && !k.want.PeerGone {
			k.peer = ends[flow{k.local, k.remote}.reverse()]
		}
	}
}

// match finds the live sockets that can stay, and returns them.
func (r *Restored) match(ctx context.Context) (map[*end]bool, error) {
	err := each(ctx, r.live.files, r.live.ends, grainQuick, func(e *end) error {
		ready, err := e.sys.Poll(e.fd(), unix.POLLRDHUP, 0)
		e.intact = err == nil && ready&(unix.POLLRDHUP|unix.POLLERR|unix.POLLHUP) == 0
		return nil
	})
	kept := map[*end]bool{}
	byFlow := map[flow]*end{}
	for _, e := range r.live.ends {
		byFlow[flow{e.local, e.remote}] = e
	}
	find := func(k *socket) *end {
		e := r.live.byCookie[k.want.Cookie]
		if e == nil { // rebuilt since the image was made
			e = byFlow[flow{k.local, k.remote}]
		}
		if e == nil || kept[e] || !k.suits(e) {
			return nil
		}
		return e
	}
	keep := func(k *socket, e *end) {
		k.keep(e)
		kept[e] = true
	}
	for _, k := range r.sockets {
		if !k.fresh || k.connected() && k.peer == nil {
			continue
		}
		e := find(k)
		if e == nil {
			continue
		}
		if k.peer == nil {
			keep(k, e)
		} else if p := find(k.peer); p != nil && e.peer == p {
			keep(k, e)
			keep(k.peer, p)
		}
	}
	return kept, err
}

// suits reports whether the live socket e can take the place of k.
func (k *socket) suits(e *end) bool {
	if e.tcp.Family != k.want.Family || e.local != k.local || len(e.refused) > 0 && e.tcp.State != stateListen {
		return false
	}
	switch {
	case k.want.State == stateListen:
		return e.tcp.State == stateListen
	case !k.connected():
		return e.tcp.State == stateClose && !e.over
	}
	return e.intact && e.remote == k.remote && e.tcp.State == stateEstablished && k.want.State == stateEstablished && !k.want.EOF && !k.want.Closed
}

// cut ends the connections of a tree that do not stay, resets those that wait to
// be accepted, and lets new sockets have the same addresses.
func (set *Set) cut(ctx context.Context, kept map[*end]bool) error {
	cut := func(e *end) error {
		if e.tcp.State == stateListen {
			if err := reject(e); err != nil {
				return err
			}
		}
		if !kept[e] {
			if err := e.sys.Disconnect(e.fd()); err != nil {
				return err
			}
			if _, err := e.sys.SockInt(e.fd(), unix.SOL_SOCKET, unix.SO_ERROR); err != nil { // reading clears it
				return err
			}
		}
		return e.sys.SetSockInt(e.fd(), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
	}
	return eachStowed(ctx, set.files, set.ends, func(e *end) error { return e.named("cut", cut(e)) })
}

// reject resets the connections that wait to be accepted.
func reject(listener *end) error {
	return listener.sys.DrainBacklog(listener.fd(), func(fd int) error { return listener.sys.SetSockLinger(fd, true, 0) })
}

// empty discards the bytes in flight to k, and gives k its options.
func (k *socket) empty(ctx context.Context) error {
	if k.peer == nil {
		return nil
	}
	limit, cancel := context.WithTimeout(ctx, connectLimit)
	defer cancel()
	if err := k.sys.SetSockInt(k.peer.fd(), unix.IPPROTO_TCP, unix.TCP_CORK, 0); err != nil {
		return err
	}
	for {
		_, done, err := drainOnce(k.sys, k.peer.fd(), k.fd())
		if err != nil {
			return err
		}
		if done {
			return k.common()
		}
		if limit.Err() != nil {
			return context.Cause(limit)
		}
	}
}

// sharing returns the other listeners that have the address of listener l.
func (r *Restored) sharing(l *socket) (others []*socket) {
	for _, k := range r.listeners[l.local.Port()] {
		if l.listens() && k != l && k.local == l.local {
			others = append(others, k)
		}
	}
	return others
}

// plain makes a listener, or a socket that was not connected. A socket that shares its address has
// SO_REUSEPORT until the release, even if the program had cleared it.
func (r *Restored) plain(ctx context.Context, k *socket) error {
	if k.fresh { // else its options follow at the release
		if err := k.create(); err != nil {
			return err
		}
		if err := k.common(); err != nil {
			return err
		}
	}
	if len(r.sharing(k)) > 0 {
		if err := k.sys.SetSockInt(k.fd(), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1); err != nil {
			return err
		}
	}
	if err := k.undefer(); err != nil || !k.fresh {
		return err
	}
	if k.local.Port() != 0 {
		if err := r.bind(ctx, k.fd(), k.want.Family, k.local, true); err != nil {
			return err
		}
	}
	if k.want.State != stateListen {
		return nil
	}
	return k.sys.Listen(k.fd(), k.want.Backlog)
}

// undefer lets a listener accept connections that have sent nothing yet.
func (k *socket) undefer() error {
	if k.want.State != stateListen {
		return nil
	}
	return k.sys.SetSockInt(k.fd(), unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 0)
}

// endTree is the release of a tree: it writes the bytes in flight, ends the
// streams that had ended, and sets the remaining options.
func (r *Restored) endTree(ctx context.Context) error {
	files := r.live.files
	err := inTurn(files, where(r.sockets, func(k *socket) bool { return k.connected() && len(k.want.Recv) > 0 }), func(k *socket) error {
		return k.named("refill", k.refillTree(ctx))
	})
	if err == nil {
		err = inTurn(files, where(r.sockets, func(k *socket) bool { return k.stand != nil }), func(k *socket) error {
			return k.named("finish", k.leave(ctx))
		})
	}
	if err != nil {
		return err
	}
	return each(ctx, files, r.sockets, grain, func(k *socket) error { return k.named("finish", k.finishTree()) })
}

// refillTree writes what k had not read, from the other end.
func (k *socket) refillTree(ctx context.Context) error {
	from := k.stand
	if k.peer != nil {
		from = k.peer.file
	}
	return k.writeAll(ctx, from.FD(), k.want.Recv)
}

// finishTree ends streams that had ended, and sets the options that had to wait.
func (k *socket) finishTree() error {
	if k.released {
		return nil
	}
	listener := k.want.State == stateListen
	if err := k.end(k.connected() && k.want.Closed, k.peer != nil && k.want.EOF && !k.peer.want.Closed); err != nil {
		return err
	}
	if err := k.common(); err != nil {
		return err
	}
	if listener {
		if err := k.sys.Listen(k.fd(), k.want.Backlog); err != nil { // sets the backlog only
			return err
		}
	}
	if reuse, ok := k.want.Options[sockopt.ReuseAddr]; ok {
		if err := k.sys.SetSockInt(k.fd(), unix.SOL_SOCKET, unix.SO_REUSEADDR, reuse); err != nil {
			return err
		}
	}
	if k.want.Options[sockopt.Cork] != 0 {
		if err := k.sys.SetSockInt(k.fd(), unix.IPPROTO_TCP, unix.TCP_CORK, 1); err != nil {
			return err
		}
	}
	if err := k.options().Finish(k.want.SocketOptions); err != nil {
		return err
	}
	k.released = true
	return k.lockBuffers()
}

// leave closes the stand-in for an other end that no process had any more.
func (k *socket) leave(ctx context.Context) error {
	if k.want.Reset {
		if err := k.sys.SetSockLinger(k.stand.FD(), true, 0); err != nil {
			return err
		}
	}
	err := k.stand.Close()
	if k.stand = nil; err != nil {
		return err
	}
	limit, cancel := context.WithTimeout(ctx, connectLimit)
	defer cancel()
	for {
		ready, err := k.sys.Poll(k.fd(), unix.POLLRDHUP, int(pollSlice.Milliseconds()))
		if err != nil || ready&unix.POLLRDHUP != 0 {
			return err
		}
		if limit.Err() != nil {
			return fmt.Errorf("the end of the stream did not arrive: %w", context.Cause(limit))
		}
	}
}
