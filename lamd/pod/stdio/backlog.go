package stdio

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/job"
)

// Limits of a pod's backlog, the output that no reader has acknowledged, in bytes. Every image holds
// the backlog. At the limit the pipes are not read, and the ranks block in their writes.
const (
	// liveBacklog applies while a reader is connected that gets output at once.
	liveBacklog = 8 << 20
	// maxBacklog applies to detached jobs and to committed output.
	maxBacklog = 32 << 20
	// streamBacklog is what any stream may add to the limit, so that one rank does not silence the others.
	streamBacklog = 64 << 10
)

// Acknowledge records that a reader has a stream up to offset, as it was in incarnation gen.
func (s *Streams) Acknowledge(rank job.Rank, fd int, offset int64, gen job.Incarnation) {
	o := s.out
	o.mu.Lock()
	defer o.mu.Unlock()
	if stream := o.streams[streamKey{rank, fd}]; stream != nil && gen <= o.gen {
		o.acknowledge(stream, o.unchanged(stream.key, offset, gen), gen)
		o.trim()
	}
}

// acknowledge shortens the backlog of s. Precondition: mu is held.
func (o *outputs) acknowledge(s *outStream, offset int64, gen job.Incarnation) {
	s.ackedGen = max(s.ackedGen, gen)
	if offset = min(offset, s.size); offset > s.acked {
		s.acked, o.progress = offset, time.Now()
		o.room.Broadcast()
	}
}

// unchanged returns how many of the first n bytes of a stream no rollback after incarnation gen has
// discarded. Precondition: mu is held.
func (o *outputs) unchanged(k streamKey, n int64, gen job.Incarnation) int64 {
	for _, rw := range o.rewinds {
		if at, ok := rw.at[k]; ok && rw.gen > gen {
			n = min(n, at)
		}
	}
	return n
}

// backlog returns the size of the backlog, and how much of it no epoch covers. Precondition: mu is held.
func (o *outputs) backlog() (all, uncommitted int64) {
	for k, s := range o.streams {
		all += s.size - s.acked
		uncommitted += s.size - max(s.acked, o.covered[k])
	}
	return all, uncommitted
}

// full reports whether the backlog has reached its limit. Precondition: mu is held.
func (o *outputs) full() bool {
	all, _ := o.backlog()
	for c := range o.readers {
		if !c.covered {
			return all >= liveBacklog
		}
	}
	return all >= maxBacklog+o.raised
}

// blocked reports whether s is under back-pressure. Precondition: mu is held.
func (o *outputs) blocked(s *outStream) bool {
	return !s.last && !o.closed && s.size-s.acked >= streamBacklog && o.full()
}

// awaitRoom returns when s is not under back-pressure.
func (o *outputs) awaitRoom(s *outStream) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.blocked(s) {
		select {
		case o.filled <- struct{}{}:
		default: // WatchBacklog has been woken already
		}
		o.room.Wait()
	}
}

// peek stores what is in the pipe and leaves it there. Were the pipe emptied, every checkpoint would
// let a blocked rank add to the backlog. Precondition: mu is held.
func (s *outStream) peek() error {
	r, w, err := newPipe(false, false)
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }() // only read
	cerr := s.raw.Control(func(fd uintptr) {
		var size int
		if size, err = unix.FcntlInt(fd, unix.F_GETPIPE_SZ, 0); err == nil {
			_, err = unix.FcntlInt(w.Fd(), unix.F_SETPIPE_SZ, size)
		}
		if err == nil {
			_, err = unix.Tee(int(fd), pid1.FD(w), size, unix.SPLICE_F_NONBLOCK)
		}
	})
	if err := errors.Join(cmp.Or(cerr, err), w.Close()); err != nil {
		return err
	}
	data, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	n, err := s.file.WriteAt(data[min(s.peeked, len(data)):], s.size-s.base)
	s.size += int64(n)
	s.peeked += n
	return err
}

// Backlog is what WatchBacklog does about a backlog at its limit.
type Backlog struct {
	// Blocked is told when the ranks wait for a reader, and when that has ended.
	Blocked func(bool)
	// Checkpoint returns when a checkpoint has been committed or has failed. It is nil unless output is
	// delivered only with its epoch.
	Checkpoint func(context.Context)
}

// How long the backlog may stay at its limit without an acknowledgement before that is reported.
const (
	detachedAfter = 2 * time.Second  // without a reader
	stalledAfter  = 30 * time.Second // with one
	backlogPoll   = 200 * time.Millisecond
)

// WatchBacklog makes sure that back-pressure is neither silent nor a deadlock, until ctx ends.
func (s *Streams) WatchBacklog(ctx context.Context, b Backlog) error {
	o := s.out
	var poll <-chan time.Time
	var reported bool
	var reportedIn job.Incarnation
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-o.filled:
		case <-poll:
		}
		if b.Checkpoint != nil {
			o.commitBacklog(ctx, b.Checkpoint)
		}
		o.mu.Lock()
		full, idle, gen := o.full(), time.Since(o.progress), o.gen
		stalled := full && (idle > stalledAfter || idle > detachedAfter && len(o.readers) == 0)
		o.mu.Unlock()
		if stalled != reported || stalled && gen != reportedIn { // a recovery clears the report
			reported, reportedIn = stalled, gen
			b.Blocked(stalled)
		}
		if poll = nil; full {
			poll = time.After(backlogPoll)
		}
	}
}

// commitBacklog takes a checkpoint if the ranks are blocked by output that waits for one. If that
// fails it raises the limit until the next commit, as no reader could unblock them.
func (o *outputs) commitBacklog(ctx context.Context, checkpoint func(context.Context)) {
	waits := func() bool {
		_, uncommitted := o.backlog()
		return uncommitted >= maxBacklog+o.raised
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !waits() {
		return
	}
	o.mu.Unlock()
	checkpoint(ctx)
	o.mu.Lock()
	if waits() {
		o.raised += maxBacklog
		o.room.Broadcast()
	}
}
