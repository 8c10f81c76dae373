package socket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
)

// Settle does the work that needs the other pods: it completes rec with the bytes that have not reached their receivers.
// peers are the marks of the other ends. Pods that have no such bytes between them exchange no messages.
//
// Precondition: rec is the Record of set, and not trimmed; the processes are still frozen.
// Expected errors: *Refusal, when rec is not complete and everything is as it was; ErrTorn.
func (set *Set) Settle(ctx context.Context, rec *Record, peers []Mark, how Settling) error {
	h := set.streams.hosted
	if h == nil {
		return nil
	}
	bound, cancel := outlast(ctx)
	defer cancel()
	var wg sync.WaitGroup
	var mu sync.Mutex // guards transfers and failed
	var transfers []*transfer
	var failed error
	for with, moves := range set.listMoves(rec, peers) {
		wg.Go(func() {
			t := &talk{set: set, pod: with.pod, name: how.Name, moves: moves, leads: with.leads(h)}
			batches, err := t.captureInFlight(ctx, bound)
			mu.Lock()
			defer mu.Unlock()
			transfers, failed = append(transfers, slices.Concat(batches...)...), errors.Join(failed, err)
		})
	}
	if wg.Wait(); errors.Is(failed, ErrTorn) {
		return failed
	}
	alone, stop := progress.WithTimeout(context.WithoutCancel(ctx), agreed) // depends on no other pod
	defer stop()
	direct, err := set.stopEmptyRelays(rec, transfers)
	if err == nil {
		err = set.installReplacements(alone, append(transfers, direct...), how)
	}
	if err != nil {
		return fmt.Errorf("stream: %w: %w", ErrTorn, err)
	}
	return failed
}

// captureInFlight records the bytes that this pod has in flight to the other. Between two batches, all connections are whole.
//
// Expected errors: those of Settle.
func (t *talk) captureInFlight(ctx, bound context.Context) ([][]*transfer, error) {
	defer t.hangUp()
	limit, cancel := progress.WithTimeout(ctx, meeting)
	defer cancel()
	batches, err := t.greet(limit)
	ctx, stop := progress.WithTimeout(ctx, agreed)
	defer stop()
	var late *transfer
	for i := 0; err == nil && i < len(batches); i++ {
		err = t.withBatch(ctx, bound, batches[i], func() error {
			found, err := t.findLateSender(bound, batches[i])
			if late = cmp.Or(late, found); late != nil || err != nil {
				return err
			}
			if err := t.takeBack(bound, batches[i]); err != nil {
				return fmt.Errorf("stream: %w: %v: %w", ErrTorn, t.pod, err)
			}
			return t.copyLastBytes(bound, batches[i])
		})
		progress.Made()
	}
	m := t.moves[0]
	if late != nil && err == nil {
		m, err = late.move, errors.New("segments were dropped, and TCP waits before it sends them again")
	}
	if err != nil && !errors.Is(err, ErrTorn) {
		err = &Refusal{Obstacles: []Obstacle{{
			Rank: m.rank, FD: m.at, Flow: m.flow(), Retry: true, Reason: "bytes in flight cannot be captured: " + err.Error(),
		}}}
	}
	return batches, err
}

// backoffMost bounds the doublings of the retransmission timeout, usually 0.2 s, for which a checkpoint waits.
const backoffMost = 3

// findLateSender returns a connection whose bytes would not arrive in time, or nil. Both pods find the same. Receivers that
// have dropped segments get room for them, so that a later checkpoint finds none.
func (t *talk) findLateSender(ctx context.Context, batch []*transfer) (late *transfer, _ error) {
	mine := make([]uint8, len(batch))
	for i, x := range batch {
		if info, err := x.sys.TCPInfo(x.fd()); err != nil {
			return nil, err
		} else if info.Unacked > 0 {
			mine[i] = info.Backoff
		}
	}
	theirs, err := exchangeList(ctx, t, mine)
	for i := 0; err == nil && i < len(batch); i++ {
		if theirs[i] > 0 {
			err = coverWindow(batch[i].sys, batch[i].fd(), t.set.streams.hosted.buffers.receiveMost)
		}
		if max(mine[i], theirs[i]) > backoffMost {
			late = batch[i]
		}
	}
	return late, err
}

// takeBack has the receivers return their bytes in flight, which the senders record and write again. Where a sender has
// shut down writing, the receiver makes room for all bytes instead.
func (t *talk) takeBack(ctx context.Context, batch []*transfer) (err error) {
	out := make([][]byte, len(batch))
	for i, x := range batch {
		if finSent(x.peer.State) && overflows(x.peer, x.mine) {
			x.awaited = inFlight(x.peer, x.mine)
		} else if out[i], err = x.takeOut(ctx); err != nil {
			return x.named("empty", err)
		}
		x.readAt = x.mine.RcvNxt + uint32(len(out[i])-x.mine.RecvLen) //nolint:gosec // positions wrap
		progress.Made()
	}
	back, err := exchangeList(ctx, t, out)
	if err != nil {
		return err
	}
	for i, x := range batch {
		if !finSent(x.mine.State) {
			if x.left, err = x.again(back[i]); err != nil {
				return x.named("refill", err)
			}
		}
		x.writeAt = x.mine.WriteSeq + uint32(len(x.left)) //nolint:gosec // likewise
	}
	return t.fill(ctx, batch)
}

// copyLastBytes gives the senders that have shut down writing a copy of their bytes in flight, for their records.
func (t *talk) copyLastBytes(ctx context.Context, batch []*transfer) (err error) {
	out := make([][]byte, len(batch))
	for i, x := range batch {
		if out[i], err = x.peekAwaited(); err != nil {
			return x.named("copy", err)
		}
	}
	back, err := exchangeList(ctx, t, out)
	for i, x := range batch {
		if err != nil || !finSent(x.mine.State) {
			continue
		}
		if _, short := x.again(back[i]); short != nil {
			err = fmt.Errorf("%s: bytes before the end of the stream have no room at the receiver yet", x.end.name())
		}
	}
	return err
}

func (x *transfer) peekAwaited() ([]byte, error) {
	if x.awaited == 0 {
		return nil, nil
	}
	fd, p := x.current()
	if p.relay != nil {
		return p.relay.peekUnread(fd, x.readAt)
	}
	all := make([]byte, x.awaited)
	n, err := x.sys.Peek(fd, all, 0)
	return all[:max(n, 0)], err
}

// stopEmptyRelays returns the ends that can have their direct connections again. Those of busy cannot.
func (set *Set) stopEmptyRelays(rec *Record, busy []*transfer) (direct []*transfer, _ error) {
	relayed := map[uint64]*end{}
	for _, e := range set.ends {
		if e.conn != nil && e.conn.relay != nil && !e.pinned {
			relayed[e.tcp.Cookie] = e
		}
	}
	for _, x := range busy {
		delete(relayed, x.tcp.Cookie)
	}
	for _, recorded := range rec.Ends {
		e := relayed[recorded.TCP.Cookie]
		if e == nil {
			continue
		}
		r := e.conn.relay
		if fd := r.stopIfEmpty(e); fd >= 0 {
			x := &transfer{move: &move{end: e}, files: set.files}
			if err := x.prepareReplacement(set.streams.hosted, fd, recorded.TCP); err != nil {
				return nil, e.named("end the relay of", err)
			}
			x.replacement.sent, x.replacement.received = r.direct.sent, r.direct.received
			direct = append(direct, x)
		}
	}
	return direct, nil
}

// installReplacements gives the processes the sockets that lead to new relays, or past old ones.
func (set *Set) installReplacements(ctx context.Context, transfers []*transfer, how Settling) error {
	if transfers = where(transfers, func(x *transfer) bool { return x.replacement != nil }); len(transfers) == 0 {
		return nil
	}
	h, sockets := set.streams.hosted, map[uint64]int{}
	if err := set.streams.queues.replace(transfers); err != nil {
		return err
	}
	h.mu.Lock() // or Closed would see guards that no process has yet
	defer h.mu.Unlock()
	for _, x := range transfers {
		r := x.replacement
		sockets[x.tcp.Cookie] = r.fd()
		if h.guards.has(x.conn.guardKey) {
			if err := errors.Join(h.guards.drop([]uint64{x.conn.guardKey}), h.guard(r.jobConn, r.fd())); err != nil {
				return err
			}
		}
		delete(h.byCookie, x.tcp.Cookie)
		h.add(r.cookie, r.jobConn)
	}
	return how.Replace(ctx, sockets)
}

// replace is Settling.Replace for the connections that no process has accepted. q may be nil.
func (q *Queues) replace(transfers []*transfer) error {
	if q == nil {
		return nil
	}
	byOld := map[*jobConn]*replacement{}
	for _, x := range transfers {
		byOld[x.conn] = x.replacement
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, waiting := range q.byListener {
		for _, c := range where(waiting, func(c *Queued) bool { return byOld[c.conn] != nil }) {
			r := byOld[c.conn]
			file, err := q.files.Make(unix.FcntlInt(uintptr(r.fd()), unix.F_DUPFD_CLOEXEC, 0)) //nolint:gosec // a descriptor
			if err = errors.Join(err, c.file.Close()); err != nil {
				return err
			}
			c.file, c.conn, r.queued = file, r.jobConn, true
		}
	}
	return q.files.Trim()
}
