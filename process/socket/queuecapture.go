package socket

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/process/socket/sockopt"
)

// collectQueued adds the connections in the listeners' queues to the set, as ends without a slot. They have sent nothing, so
// they need not be there before CaptureRecv.
//
// Precondition: all pods are frozen.
// Expected errors: *Refusal.
func (set *Set) collectQueued(ctx context.Context) error {
	q := set.streams.queues
	listeners := where(set.ends, func(e *end) bool { return e.tcp.State == stateListen })
	err := each(ctx, set.files, listeners, grainQuick, (*end).describeState)
	if err != nil || q == nil {
		return err
	}
	waiting, err := q.dequeueAll(set, listeners)
	if err == nil {
		err = awaitChecks(ctx, waiting)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, l := range listeners {
		if err == nil {
			err = l.named("capture the queue of", q.describeAll(set, l))
		}
	}
	for range 2 { // the second round removes placeholders that have reached the wrong listener
		for _, l := range listeners {
			if len(q.byListener[l.tcp.Cookie]) > 0 || q.hasPlaceholder(0) {
				err = errors.Join(err, l.named("capture the queue of", q.updatePlaceholder(l.fd(), l.tcp.Cookie)), set.files.Trim())
			}
		}
	}
	return err
}

func (e *end) refuseNow(why string) error {
	return &Refusal{Obstacles: []Obstacle{{Rank: e.rank, FD: e.at, Flow: e.flow(), Reason: why, Retry: true}}}
}

// dequeueAll empties the kernel's queues, and returns all connections. They are the set's until it is closed.
func (q *Queues) dequeueAll(set *Set, listeners []*end) (all []*Queued, _ error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.frozen = true
	for cookie := range q.byListener {
		if l := set.byCookie[cookie]; l == nil || l.tcp.State != stateListen {
			q.resetAll(cookie)
		}
	}
	err := inTurn(set.files, listeners, func(l *end) error {
		err := q.storeFiles(q.byListener[l.tcp.Cookie])
		for i := 0; i < l.waiting && err == nil; i++ { // strangers may keep coming
			stored := len(q.byListener[l.tcp.Cookie])
			_, err = q.dequeue(l.fd(), l.tcp.Cookie)
			err = errors.Join(err, q.storeFiles(q.byListener[l.tcp.Cookie][stored:]))
		}
		all = append(all, q.byListener[l.tcp.Cookie]...)
		return l.named("capture the queue of", err)
	})
	return all, err
}

func (q *Queues) storeFiles(list []*Queued) error {
	for _, c := range list {
		if c.file == nil {
			c.file = q.files.Keep(c.fd)
		}
	}
	return q.files.Trim()
}

func awaitChecks(ctx context.Context, list []*Queued) error {
	for _, c := range list {
		checked := make(chan struct{})
		c.AfterCheck(func() { close(checked) })
		select {
		case <-checked:
		case <-ctx.Done():
			return fmt.Errorf("stream: ask the pod at %v for a queued connection: %w", c.actual.remote.Addr(), context.Cause(ctx))
		}
	}
	return nil
}

// describeAll resets the strangers at a listener, and gives the set an end for each other connection.
func (q *Queues) describeAll(set *Set, l *end) (err error) {
	var known sockopt.Known
	q.setWaiting(l.tcp.Cookie, slices.DeleteFunc(q.byListener[l.tcp.Cookie], func(c *Queued) bool {
		if err == nil {
			err = q.admit(c, false)
		}
		if errors.Is(err, unix.ECONNABORTED) {
			q.reset(c)
			err = nil
			return true
		}
		if err == nil {
			e := &end{held: held{c.file}, sys: q.sys, rank: l.rank, at: l.at}
			err = errors.Join(set.addQueued(l, e, &known), q.files.Trim())
			c.conn = e.conn
			q.markQueued(c, true)
		}
		return false
	}))
	return err
}

// addQueued does for a connection of listener l what Scan and CaptureSend have done for the others.
func (set *Set) addQueued(l, e *end, known *sockopt.Known) error {
	if err := set.streams.describeEnd(e, true, known); err != nil {
		return err
	}
	if set.report(e); len(e.refused) > 0 {
		return set.Refusal()
	}
	set.ends, set.byCookie[e.tcp.Cookie], l.queue = append(set.ends, e), e, append(l.queue, e)
	err := e.countSent()
	if errors.Is(err, errEnded) {
		return e.end()
	}
	return err
}

// linkQueues fills in image.TCPEnd.Queue.
func (set *Set) linkQueues(r *Record) {
	recorded := sync.OnceValue(r.byCookie)
	for _, l := range set.ends {
		for _, e := range l.queue {
			t := recorded()[l.tcp.Cookie]
			t.Queue = append(t.Queue, recorded()[e.tcp.Cookie])
		}
	}
}

// discard drops all connections for a recovery. q may be nil.
func (q *Queues) discard() {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.frozen = true
	for f := range q.placeholders { // the recovery empties the kernel's queues
		q.removePlaceholder(f)
	}
	for f := range q.handoffs {
		q.resetHandoff(f)
	}
	for listener, waiting := range q.byListener {
		for _, c := range waiting {
			q.reset(c)
		}
		q.setWaiting(listener, nil)
	}
}

// thaw lets processes accept again. q may be nil.
func (q *Queues) thaw() {
	if q != nil {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.frozen = false
	}
}

// requeue gives Queues the restored connections that no process had accepted. It may be called again.
func (r *Restored) requeue() error {
	q := r.streams.queues
	if q == nil { // the processes of a trial never run
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	listeners := where(r.sockets, (*socket).listens)
	return inTurn(r.live.files, slices.Concat(listeners, listeners), func(l *socket) error { // twice, as in collectQueued
		for _, t := range l.want.Queue[min(len(l.want.Queue), len(q.byListener[l.cookie])):] {
			if err := errors.Join(q.addRestored(l, r.byOld[t.Cookie]), r.live.files.Trim()); err != nil {
				return l.named("restore the queue of", err)
			}
		}
		return l.named("restore the queue of", q.updatePlaceholder(l.fd(), l.cookie))
	})
}

func (q *Queues) addRestored(l, k *socket) error {
	file, err := q.files.Make(unix.FcntlInt(uintptr(k.fd()), unix.F_DUPFD_CLOEXEC, 0)) //nolint:gosec // a descriptor
	if err != nil {
		return err
	}
	c := &Queued{listener: l.cookie, actual: flow{local: k.local}, file: file, admitted: true, checked: true, caller: new(Caller)}
	c.peer = withAlias(k.remote, k.want.RemoteAlias)
	c.actual.local, c.conn = netip.AddrPortFrom(q.hosted.actual(k.local.Addr()), 0), q.hosted.find(k.cookie)
	q.markQueued(c, true)
	q.byListener[l.cookie] = append(q.byListener[l.cookie], c)
	return q.files.Trim()
}
