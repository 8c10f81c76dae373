package socket

import (
	"cmp"
	"errors"
	"net/netip"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
)

// Queues holds the connections that have left the queues of a pod's listeners, and that no process has accepted yet. The
// kernel gives no access to a queued connection and takes none back, so a checkpoint accepts them all, and accept(2) is then
// answered from here. A placeholder keeps the listener readable meanwhile. Safe for concurrent use.
type Queues struct {
	// FindCaller calls found, now or later, with what a pod says of a connection with these
	// real addresses; with nil for a stranger.
	FindCaller func(from, to netip.AddrPort, found func(*Caller))

	sys    *kernel.Sys
	hosted *Hosted

	mu           sync.Mutex           // guards below
	byListener   map[uint64][]*Queued // by cookie, oldest first
	placeholders map[flow]*placeholder
	handoffs     map[flow]*handoff // by the addresses of their placeholders
	files        *fdstore.Store
	frozen       bool // a Set uses the connections
}

// Queued is a connection in Queues.
type Queued struct {
	listener uint64
	actual   flow // the real addresses
	peer     netip.AddrPort
	fd       int           // until it has a file
	file     *fdstore.File // from its first checkpoint on
	handoff  *handoff      // nil if the client has connected to the listener itself
	admitted bool          // it is known to be the job's
	conn     *jobConn      // if it has a file

	mu      sync.Mutex // guards below
	checked bool
	caller  *Caller
	waiters []func()
}

// Accepted is the result of accept(2).
type Accepted struct {
	FD    int // -1 after an error
	Peer  netip.AddrPort
	Plain bool // its real addresses are its virtual ones
}

// UseQueues has checkpoints capture the connections in listeners' queues. It precedes the first one.
func (h *Hosted) UseQueues(q *Queues) {
	q.sys, q.hosted, q.files = h.sys, h, fdstore.New(h.sys)
	q.byListener, q.placeholders, q.handoffs = map[uint64][]*Queued{}, map[flow]*placeholder{}, map[flow]*handoff{}
	h.streams.queues = q
}

// AfterCheck calls fn as soon as IsStranger is known.
func (c *Queued) AfterCheck(fn func()) {
	c.mu.Lock()
	checked := c.checked
	if !checked {
		c.waiters = append(c.waiters, fn)
	}
	if c.mu.Unlock(); checked {
		fn()
	}
}

func (c *Queued) setCaller(caller *Caller) {
	c.mu.Lock()
	waiters := c.waiters
	c.checked, c.caller, c.waiters = true, caller, nil
	c.mu.Unlock()
	for _, fn := range waiters {
		fn()
	}
}

// IsStranger reports whether the connection comes from outside of the job. It follows AfterCheck.
func (c *Queued) IsStranger() bool { return c.caller == nil }

func (c *Queued) descriptor() int {
	if c.file != nil {
		return c.file.FD()
	}
	return c.fd
}

// Peek returns the oldest connection of a listener, or nil. Take or Leave must follow.
//
// Expected errors: those of accept(2); ECONNABORTED if the listener was readable without a connection of a client.
func (q *Queues) Peek(listener int) (*Queued, error) {
	cookie, err := q.sys.SockCookie(listener)
	q.mu.Lock()
	defer q.mu.Unlock()
	if err != nil || q.frozen { // so is the caller, which will repeat its call
		return nil, err
	}
	for skipped := false; len(q.byListener[cookie]) == 0; skipped = true {
		if more, err := q.dequeue(listener, cookie); err != nil || !more && !skipped {
			return nil, err
		} else if !more {
			return nil, unix.ECONNABORTED
		}
	}
	return q.byListener[cookie][0], nil
}

// dequeue takes one connection out of the kernel's queue, or returns false. Precondition: mu is held.
func (q *Queues) dequeue(listener int, cookie uint64) (bool, error) {
	if ready, err := q.sys.Poll(listener, unix.POLLIN, 0); err != nil || ready == 0 {
		return false, err
	}
	fd, from, err := unix.Accept4(listener, unix.SOCK_CLOEXEC) // it does not block, as nobody else accepts
	if err != nil {
		return false, err
	}
	c := &Queued{listener: cookie, fd: fd}
	c.actual.remote, _ = kernel.AddrPort(from)              // it is a TCP socket
	c.actual.local, _ = kernel.AddrOf(unix.Getsockname(fd)) // likewise
	if q.removePlaceholder(c.actual.reverse()) {
		return true, errors.Join(q.sys.SetSockLinger(fd, true, 0), unix.Close(fd))
	}
	if in := q.handoffs[c.actual.reverse()]; in == nil {
		q.FindCaller(c.actual.remote, c.actual.local, c.setCaller)
	} else if err = q.swapPlaceholder(c, in); c.fd < 0 {
		return true, err
	}
	q.byListener[cookie] = append(q.byListener[cookie], c)
	return true, err
}

// Leave keeps a connection for a later call.
func (q *Queues) Leave(listener int, c *Queued) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.frozen {
		return nil
	}
	return q.updatePlaceholder(listener, c.listener)
}

// Take removes a connection, after AfterCheck. guarded is as for Hosted.Dial.
//
// Expected errors: ECONNABORTED if it was a stranger's, and is reset; EAGAIN if another call has taken it.
func (q *Queues) Take(listener int, c *Queued, guarded bool) (got Accepted, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	got.FD = -1
	waiting := q.byListener[c.listener]
	if q.frozen || len(waiting) == 0 || waiting[0] != c {
		return got, unix.EAGAIN
	}
	if err = q.admit(c, guarded); err != nil {
		q.reset(c)
	} else if c.file == nil {
		got = Accepted{c.fd, c.peer, c.actual == flow{c.caller.To, c.caller.From}}
	} else if got, err = q.handOver(c, guarded); err != nil {
		return got, err
	}
	q.setWaiting(c.listener, waiting[1:])
	_ = q.updatePlaceholder(listener, c.listener) // the next call or checkpoint tries again
	return got, err
}

// admit enters a connection for which a pod has vouched in the pod's table, once.
func (q *Queues) admit(c *Queued, guarded bool) error {
	if c.admitted {
		return nil
	}
	// One that was reset has given its addresses up, maybe to that of the pod.
	if info, err := q.sys.TCPInfo(c.descriptor()); err != nil || c.IsStranger() || info.State == stateClose {
		return cmp.Or[error](err, unix.ECONNABORTED)
	}
	err := q.hosted.Accepted(c.descriptor(), c.actual.remote, c.actual.local, *c.caller, guarded)
	if err == nil && c.handoff != nil {
		err = q.hosted.finishHandoff(c.descriptor(), c.handoff)
	}
	c.peer, c.admitted = c.caller.From, err == nil
	return err
}

// handOver takes a connection out of the store.
func (q *Queues) handOver(c *Queued, guarded bool) (Accepted, error) {
	fd, err := unix.FcntlInt(uintptr(c.file.FD()), unix.F_DUPFD_CLOEXEC, 0) //nolint:gosec // a descriptor
	if err != nil {
		return Accepted{FD: -1}, cmp.Or(q.files.Trim(), err)
	}
	if q.markQueued(c, false); c.conn != nil && guarded {
		q.hosted.mu.Lock()
		_ = q.hosted.guard(c.conn, fd) // as in Hosted.Dial
		q.hosted.mu.Unlock()
	}
	_ = errors.Join(c.file.Close(), q.files.Trim()) // the duplicate is what counts
	return Accepted{FD: fd, Peer: c.peer}, nil
}

// markQueued sets jobConn.queued.
func (q *Queues) markQueued(c *Queued, queued bool) {
	if c.conn != nil {
		q.hosted.mu.Lock()
		defer q.hosted.mu.Unlock()
		c.conn.queued = queued
	}
}

// reset closes a connection as the kernel does when its listener is closed.
func (q *Queues) reset(c *Queued) {
	q.markQueued(c, false)
	_ = q.sys.SetSockLinger(c.descriptor(), true, 0) // it is gone either way
	if c.file == nil {
		_ = unix.Close(c.fd)
	} else {
		_ = errors.Join(c.file.Close(), q.files.Trim())
	}
}

// resetAll resets the connections of a listener. Precondition: mu is held.
func (q *Queues) resetAll(listener uint64) {
	for _, c := range q.byListener[listener] {
		q.reset(c)
	}
	q.setWaiting(listener, nil)
}

// setWaiting requires that mu is held.
func (q *Queues) setWaiting(listener uint64, waiting []*Queued) {
	if len(waiting) > 0 {
		q.byListener[listener] = waiting
	} else if delete(q.byListener, listener); len(q.byListener) == 0 {
		_ = q.files.Close() // its files are closed; this ends its threads
	}
}
