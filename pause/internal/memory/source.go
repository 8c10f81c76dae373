package memory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
)

// source is memory that is not copied: it is read in place, piece by piece, while the image is written,
// and must not change until then. It belongs to a forked copy or to a frozen process.
type source struct {
	taken
	runs    []kernel.Range
	apart   *ramCopy     // parts that were copied all the same; nil for none
	check   func() error // checks before reading that everything is there; may be nil
	readers int          // goroutines that may call read at a time; 0: one
	held    bool         // the processes must not go on before it is read

	spent  atomic.Bool  // something was dropped
	forked atomic.Int64 // bytes that a forked copy still has

	mu   sync.RWMutex                                 // held while a piece is read
	read func(r kernel.Range, dst []byte) error       // nil when there is nothing to read any more
	drop func(context.Context, ...kernel.Range) error // gives memory back that was written; nil where others need it
	end  func()                                       // releases the source; may be nil
}

// errPassed means that memory was not read in time.
var errPassed = errors.New("what was to be written is not there any more")

// sourceBytes is how much of a source is read at a time. sourceBuffers such buffers are in use for each
// file of an image that is being written: one is filled, one is hashed and written, and one may still be on
// its way to the disk. A checkpoint reserves them for leastWriters files.
const (
	sourceBytes   = 4 << 20
	sourceBuffers = 3
	leastWriters  = 2
)

func (s *source) ranges() []kernel.Range { return s.runs }

// free ends the reading after the piece at hand. Ranges and scan of the source
// are still known afterwards.
func (s *source) free() {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.forked.Store(0)
	s.read = nil
	if s.end != nil {
		s.end()
		s.end = nil
	}
}

// each reads one piece at a time, whatever workers says.
func (s *source) each(ctx context.Context, _ int, within []kernel.Range, fn func(addr uint64, data []byte) error) error {
	return s.batches(ctx, within, func(b *batch) (func() error, error) { return func() error { return nil }, b.each(fn) })
}

// store writes the parts that lie in within to an image and frees each at once: the program can write
// to a page that the forked copy has dropped without another copy. So store can be called only once.
func (s *source) store(ctx context.Context, within []kernel.Range, pw *image.PageWriter) error {
	err := s.batches(ctx, within, func(b *batch) (func() error, error) {
		err := b.each(pw.Write)
		written := pw.Flush()
		if err == nil {
			err = s.dropped(ctx, b.ranges)
		}
		return written, err
	})
	if err == nil && s.drop != nil {
		s.free() // it still has the pages that lie outside of within
	}
	return err
}

func (s *source) dropped(ctx context.Context, ranges []kernel.Range) error {
	if s.drop == nil {
		return nil
	}
	s.spent.Store(true)
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.read == nil {
		return nil
	}
	return gone(s.drop(ctx, ranges...))
}

// gone adds the explanation to an error that says that a frozen copy has died.
func gone(err error) error {
	if errors.Is(err, kernel.ErrGone) {
		return fmt.Errorf("the frozen copy of the program was ended, as the kernel does when memory runs out: %w", err)
	}
	return err
}

// batch is a list of ranges, stored consecutively in a buffer.
type batch struct {
	ranges []kernel.Range
	buf    []byte
}

func (b *batch) each(fn func(addr uint64, data []byte) error) error {
	at := uint64(0)
	for _, r := range b.ranges {
		if err := fn(r.Start, b.buf[at:at+r.Len()]); err != nil {
			return err
		}
		at += r.Len()
	}
	return nil
}

// batches reads the memory that lies in within and passes it to fn. One batch is read while fn works on
// the one before. Its buffer is used again when unused has returned, which is called after fn of the next.
func (s *source) batches(ctx context.Context, within []kernel.Range, fn func(*batch) (unused func() error, err error)) error {
	if s.spent.Load() {
		return errPassed
	}
	if s.check != nil {
		if err := s.check(); err != nil {
			return err
		}
	}
	list := s.runs
	if within != nil {
		list = kernel.Intersect(list, within)
	}
	if s.apart != nil {
		list = append(kernel.Intersect(list, s.apart.runs), kernel.Subtract(list, s.apart.runs)...)
	}
	units := cut(list, sourceBytes)
	empty, full := make(chan []byte, sourceBuffers), make(chan *batch)
	for range min(len(units), cap(empty)) {
		buf, err := newBuffer(int(min(kernel.Total(list), sourceBytes))) // not of the heap, where it would linger
		if err != nil {
			return err
		}
		defer buf.release()
		empty <- buf.mem
	}
	eg, ctx := errgroup.WithContext(ctx)
	eg.Go(func() error {
		defer close(full)
		for _, u := range units {
			b := &batch{ranges: u}
			select {
			case b.buf = <-empty:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
			if err := s.fill(ctx, b); err != nil {
				return err
			}
			select {
			case full <- b:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		return nil
	})
	eg.Go(func() (err error) {
		recycle := func() error { return nil }
		defer func() { err = cmp.Or(err, recycle()) }()
		for b := range full {
			unused, err := fn(b)
			err = cmp.Or(err, recycle())
			recycle = func() error {
				defer func() { empty <- b.buf }() // there is room for all
				return unused()
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return eg.Wait()
}

// fill reads a batch, in parts at the same time where there are many cores.
func (s *source) fill(ctx context.Context, b *batch) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.read == nil {
		return errPassed
	}
	n := max(1, s.readers)
	var parts []batch
	rest := b.buf
	for _, ranges := range cut(b.ranges, sourceBytes/uint64(n)&^(pageSize-1)) { //nolint:gosec // positive
		parts, rest = append(parts, batch{ranges, rest}), rest[kernel.Total(ranges):]
	}
	return spread(ctx, n, len(parts), func(i int) error {
		return parts[i].each(func(addr uint64, dst []byte) error {
			r := kernel.Range{Start: addr, End: addr + uint64(len(dst))}
			if s.apart != nil && len(kernel.Intersect(s.apart.runs, []kernel.Range{r})) > 0 { // all of it: see batches
				copy(dst, s.apart.view(r))
				return nil
			}
			return gone(s.read(r, dst))
		})
	})
}

// mostReaders bounds the goroutines that fill one batch.
const mostReaders = 8

// newSource returns the source for what a scan of q has found.
func newSource(q *space, found *scanned) *source {
	return &source{taken: q.lastScan(), runs: found.present, readers: min(runtime.GOMAXPROCS(0)/4, mostReaders)}
}

// leave keeps the memory of q in place: in a forked copy, so that the program can run on, or in the
// process itself, which then has to wait.
func (s *Epoch) leave(ctx context.Context, q *space, c *Copy, found *scanned, obs *tree.Obstacles) {
	if s.leaveForked(ctx, q, c, found) {
		return
	}
	src := newSource(q, found)
	c.pages = src
	if !s.pool.Options.mayStand() {
		obs.Add(q.Process, "there is no room for a copy of its %d MB: %s", kernel.Total(found.present)>>20, c.choice.reason)
		return
	}
	s.Hold(c.choice.reason)
	src.held = true
	f := q.Frozen
	src.read = func(r kernel.Range, dst []byte) error { return f.ReadForce(r.Start, dst) }
}

// leaveForked keeps the memory of q in a forked copy, and reports whether that was possible. If not,
// c.choice has the reason.
func (s *Epoch) leaveForked(ctx context.Context, q *space, c *Copy, found *scanned) bool {
	if c.choice = s.mayFork(q, kernel.Total(found.present)); !c.choice.fork {
		return false
	}
	src := newSource(q, found)
	if err := s.leaveFork(ctx, q, c, src); err != nil {
		c.choice = choice{reason: fmt.Sprintf("no fork: %v", err)}
		return false
	}
	c.pages = src
	c.choice = choice{fork: true, disk: true, reason: fmt.Sprintf("no copy is kept of %d MB", kernel.Total(found.present)>>20)}
	return true
}

// leaveFork keeps the memory of q in a fork; what the fork does not inherit is copied. After an error q
// is as before.
func (s *Epoch) leaveFork(ctx context.Context, q *space, c *Copy, src *source) error {
	apart := kernel.Intersect(src.runs, c.apart)
	var m *ramCopy
	if len(apart) > 0 {
		buf, err := s.pool.takeBuffer(int(kernel.Total(apart)))
		if err != nil {
			return err
		}
		m = newRAMCopy(apart, buf)
	}
	begin := time.Now()
	child, err := q.fork(ctx, c)
	c.times["fork"] = timing.MS(time.Since(begin))
	if err != nil {
		if m != nil {
			s.pool.giveBuffer(m.buf)
		}
		return err
	}
	src.read = func(r kernel.Range, dst []byte) error { return child.ReadForce(r.Start, dst) }
	inherited := kernel.Subtract(src.runs, apart)
	src.check = func() error {
		err := checkInherited(child, inherited)
		q.stale.Store(err != nil)
		return err
	}
	release := q.KeepTracer()
	src.end = func() {
		defer release()
		if m != nil {
			s.pool.giveBuffer(m.buf)
		}
		_ = c.discard(child) // a forked copy dies with its tracer at the latest
	}
	src.drop = func(ctx context.Context, ranges ...kernel.Range) error {
		ranges = kernel.Intersect(kernel.Joined(ranges), inherited)
		err := advise(ctx, child, ranges, unix.MADV_DONTNEED)
		if err == nil {
			src.forked.Add(-kernel.Total(ranges))
		}
		return err
	}
	src.forked.Store(kernel.Total(inherited))
	if m == nil {
		return nil
	}
	src.apart, c.copied = m, kernel.Total(apart)
	s.copies.Go(func() error { return q.copyNow(s.copyCtx, c, m, apart, 1) })
	return nil
}

// mayFork decides whether a fork keeps the memory of a process, of present bytes, and deducts what the fork
// may need from the checkpoint's room. If one process has to stay frozen, all do, and a fork gains nothing.
func (s *Epoch) mayFork(q *space, present int64) choice {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.standing != "" {
		return choice{reason: s.standing}
	}
	c := decide(backingDisk, q.habits.outlook(present, present, s.room, q.reaper))
	if c.fork {
		s.room -= present
	}
	return c
}
