package hostnet

import (
	"context"
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/netcall"
	"github.com/lampause/lampause/internal/stream"
)

// arrival is a connection that has left the queue of its listener, and that no process has yet. It outlasts a call that
// is interrupted.
type arrival struct {
	fd       int
	from, to netip.AddrPort // real
	cancel   context.CancelFunc
	checked  chan struct{}
	caller   *stream.Caller // once checked; nil for a stranger
}

// accept returns the next connection of the job. Those of strangers are reset.
func (c *call) accept(ctx context.Context) (reply netcall.Reply, _ error) {
	listener, err := c.sys.SockCookie(c.socket)
	if listens, _ := c.sys.SockInt(c.socket, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); err != nil || listens == 0 { // it is open
		return reply, errors.Join(err, unix.EINVAL)
	}
	for aborted := false; ; aborted = true {
		a, err := c.next(listener)
		if aborted && errors.Is(err, unix.EAGAIN) {
			err = unix.ECONNABORTED
		}
		if err != nil {
			return reply, err
		}
		select {
		case <-a.checked:
		case <-ctx.Done():
			return reply, ctx.Err()
		}
		if a.caller == nil {
			c.mu.Lock()
			c.discard(listener, a)
			c.mu.Unlock()
			continue
		}
		if err := c.commit(); err != nil {
			return reply, err
		}
		if !c.claim(listener, a) {
			return reply, unix.EAGAIN
		}
		if err := c.sockets.Accepted(a.fd, a.from, a.to, *a.caller, c.MPI); err != nil {
			return reply, errors.Join(err, unix.Close(a.fd))
		}
		c.result = a.fd
		return netcall.Reply{Addr: a.caller.From, Plain: c.sockets.IsPlain(a.fd)}, nil
	}
}

// next returns the first connection of a listener.
//
// Expected errors: EAGAIN; those of accept(2).
func (c *call) next(listener uint64) (*arrival, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if a := c.waiting[listener]; a != nil {
		return a, nil
	}
	if ready, err := c.sys.Poll(c.socket, unix.POLLIN, 0); err != nil || ready&unix.POLLIN == 0 {
		return nil, errors.Join(err, unix.EAGAIN)
	}
	fd, from, err := unix.Accept4(c.socket, unix.SOCK_CLOEXEC) // it does not block, as nobody else accepts
	if err != nil {
		return nil, err
	}
	life, cancel := context.WithCancel(context.Background())
	a := &arrival{fd: fd, cancel: cancel, checked: make(chan struct{})}
	a.from, _ = kernel.AddrPort(from)           // else no pod knows it
	a.to, _ = kernel.AddrOf(c.sys.SockName(fd)) // likewise
	c.waiting[listener] = a
	go c.check(life, a) // ends with the arrival
	return a, nil
}

// check asks the pods on the host from which a connection has come.
func (n *Network) check(ctx context.Context, a *arrival) {
	defer close(a.checked)
	self, book := n.place()
	for _, pod := range book {
		if pod.Host != a.from.Addr() && (pod.IP != self.IP || !a.from.Addr().IsLoopback()) {
			continue
		}
		said, _ := n.ask(ctx, pod, question{From: a.from, To: a.to}) // else a recovery discards it
		if c := said.Caller; c != nil && (n.pod.PodOf(c.To.Addr()) == self.IP || pod.IP == self.IP) {
			n.mu.Lock()
			defer n.mu.Unlock()
			// One that was reset has given its addresses up, maybe to that of the pod.
			if info, err := n.sys.TCPInfo(a.fd); ctx.Err() == nil && err == nil && info.State != unix.BPF_TCP_CLOSE {
				a.caller = c
			}
			return
		}
	}
	n.cfg.Log.Debug().Stringer("from", a.from).Msg("a connection from outside of the job is reset")
}

// claim reports whether the connection is now the caller's, and not that of another thread.
func (n *Network) claim(listener uint64, a *arrival) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.remove(listener, a)
}

// Precondition: mu is held.
func (n *Network) remove(listener uint64, a *arrival) bool {
	if n.waiting[listener] != a {
		return false
	}
	delete(n.waiting, listener)
	a.cancel()
	return true
}

// discard resets a connection. Precondition: mu is held.
func (n *Network) discard(listener uint64, a *arrival) {
	if n.remove(listener, a) {
		_ = errors.Join(n.sys.SetSockLinger(a.fd, true, 0), unix.Close(a.fd)) // it is gone either way
	}
}

// Accepting reports whether a connection is on its way to a process, so that a checkpoint would miss it.
func (n *Network) Accepting() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for listener, a := range n.waiting {
		select {
		case <-a.checked:
			if a.caller == nil || !n.sockets.Listens(listener) {
				n.discard(listener, a)
			}
		default:
		}
	}
	return len(n.waiting) > 0
}
