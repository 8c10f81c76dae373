package pause

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/tree"
)

// source is memory that is not copied: it is read in place, piece by piece, while the image is written,
// and must not change until then. It belongs to a forked copy or to a frozen process.
type source struct {
	taken
	runs  []kernel.Range
	apart *memory      // parts that were copied all the same; nil for none
	check func() error // checks before reading that everything is there; may be nil
	held  bool         // the processes must not go on before it is read

	forked atomic.Int64 // bytes that a forked copy still has

	mu    sync.RWMutex                                 // held while a piece is read
	read  func(r kernel.Range, dst []byte) error       // nil when there is nothing to read any more
	drop  func(context.Context, ...kernel.Range) error // gives memory back that was written; nil where others need it
	spent bool                                         // something was dropped
	end   func() error                                 // releases the source; may be nil
}

// errPassed means that memory was not read in time.
var errPassed = errors.New("what was to be written is not there any more")

// sourceBytes is how much of a source is read at a time. Two such buffers are in
// use for each file of an image that is being written, and two files at a time.
const sourceBytes = 8 << 20

func isSource(p pages) bool {
	_, ok := p.(*source)
	return ok
}

func (s *source) ranges() []kernel.Range { return s.runs }
func (s *source) bytes() int64           { return total(s.runs) }
func (s *source) free()                  { _ = s.close() } // a forked copy dies with its tracer at the latest

// close ends the reading after the piece at hand. Ranges and scan of the source
// are still known afterwards.
func (s *source) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.forked.Store(0)
	s.read = nil
	end := s.end
	if s.end = nil; end == nil {
		return nil
	}
	return end()
}

// each reads one piece at a time, whatever workers says.
func (s *source) each(ctx context.Context, _ int, within []kernel.Range, fn func(addr uint64, data []byte) error) error {
	return s.batches(ctx, within, func(b *batch) error { return b.each(fn) })
}

// store writes the parts that lie in within to an image and frees each at once: the program can write
// to a page that the forked copy has dropped without another copy. So store can be called only once.
func (s *source) store(ctx context.Context, within []kernel.Range, pw *image.PageWriter) error {
	err := s.batches(ctx, within, func(b *batch) error {
		if err := errors.Join(b.each(pw.Write), pw.Settle()); err != nil {
			return err
		}
		return s.dropped(ctx, b.ranges)
	})
	if err == nil && s.drop != nil {
		s.free() // it still has the pages that lie outside of within
	}
	return err
}

func (s *source) dropped(ctx context.Context, ranges []kernel.Range) error {
	s.mu.Lock()
	s.spent = s.spent || s.drop != nil
	s.mu.Unlock()
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.read == nil || s.drop == nil {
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
// the one before; its buffer is used again when fn returns.
func (s *source) batches(ctx context.Context, within []kernel.Range, fn func(*batch) error) error {
	s.mu.RLock()
	spent := s.spent
	s.mu.RUnlock()
	if spent {
		return errPassed
	}
	if s.check != nil {
		if err := s.check(); err != nil {
			return err
		}
	}
	list := s.runs
	if within != nil {
		list = intersect(list, within)
	}
	if s.apart != nil {
		list = append(intersect(list, s.apart.runs), subtract(list, s.apart.runs)...)
	}
	units := cut(list, sourceBytes)
	empty, full := make(chan []byte, 2), make(chan *batch)
	for range min(len(units), cap(empty)) {
		buf, err := newBuffer(int(min(total(list), sourceBytes))) // not of the heap, where it would linger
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
			if err := s.fill(b); err != nil {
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
	eg.Go(func() error {
		for b := range full {
			if err := fn(b); err != nil {
				return err
			}
			empty <- b.buf // there is room for both
		}
		return nil
	})
	return eg.Wait()
}

func (s *source) fill(b *batch) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.read == nil {
		return errPassed
	}
	return b.each(func(addr uint64, dst []byte) error {
		r := kernel.Range{Start: addr, End: addr + uint64(len(dst))}
		if s.apart != nil && len(intersect(s.apart.runs, []kernel.Range{r})) > 0 { // all of it: see batches
			copy(dst, s.apart.view(r))
			return nil
		}
		return gone(s.read(r, dst))
	})
}

// leave keeps the memory of q in place: in a forked copy, so that the program can run on, or in the
// process itself, which then has to wait.
func (p *Pod) leave(ctx context.Context, q *space, c *captured, s *scanned, obs *tree.Obstacles) {
	if p.leaveForked(ctx, q, c, s) {
		return
	}
	src := sourceOf(q, s)
	c.pages = src
	if !p.cfg.mayStand() {
		obs.Add(q.Process, "there is no room for a copy of its %d MB: %s", total(s.present)>>20, c.choice.reason)
		return
	}
	p.tentative.hold(c.choice.reason)
	src.held = true
	f := q.Frozen
	src.read = func(r kernel.Range, dst []byte) error { return f.ReadForce(r.Start, dst) }
}

// sourceOf returns a source of what a scan of q found, which cannot be read yet.
func sourceOf(q *space, s *scanned) *source {
	src := &source{runs: s.present}
	if src.of = q; q.tracker.on() {
		src.scan = q.tracker.seq
	}
	return src
}

// leaveForked keeps the memory of q in a forked copy, and reports whether that was possible. If not,
// c.choice has the reason.
func (p *Pod) leaveForked(ctx context.Context, q *space, c *captured, s *scanned) bool {
	if c.choice = p.tentative.mayFork(q, total(s.present)); !c.choice.fork {
		return false
	}
	src := sourceOf(q, s)
	if err := p.leaveFork(ctx, q, c, src); err != nil {
		c.choice = choice{reason: fmt.Sprintf("no fork: %v", err)}
		return false
	}
	c.pages = src
	c.choice = choice{fork: true, disk: true, reason: fmt.Sprintf("no copy is kept of %d MB", total(s.present)>>20)}
	return true
}

// leaveFork keeps the memory of q in a fork; what the fork does not inherit is copied. After an error q
// is as before.
func (p *Pod) leaveFork(ctx context.Context, q *space, c *captured, src *source) error {
	apart := intersect(src.runs, c.apart)
	var m *memory
	if len(apart) > 0 {
		buf, err := p.group.takeBuffer(int(total(apart)))
		if err != nil {
			return err
		}
		m = newMemory(apart, buf)
	}
	begin := time.Now()
	child, err := q.fork(ctx, c)
	c.times["fork"] = ms(time.Since(begin))
	if err != nil {
		if m != nil {
			p.group.giveBuffer(m.buf)
		}
		return err
	}
	src.read = func(r kernel.Range, dst []byte) error { return child.ReadForce(r.Start, dst) }
	inherited := subtract(src.runs, apart)
	src.check = func() error {
		err := checkInherited(child, inherited)
		q.stale.Store(err != nil)
		return err
	}
	release := q.KeepTracer()
	src.end = func() error {
		defer release()
		if m != nil {
			p.group.giveBuffer(m.buf)
		}
		return child.Discard()
	}
	src.drop = func(ctx context.Context, ranges ...kernel.Range) error {
		ranges = intersect(kernel.Joined(ranges), inherited)
		err := giveBack(ctx, child, ranges)
		if err == nil {
			src.forked.Add(-total(ranges))
		}
		return err
	}
	src.forked.Store(total(inherited))
	if m == nil {
		return nil
	}
	src.apart, c.copied = m, total(apart)
	p.tentative.copies.Go(func() error { return q.copyNow(p.tentative.copyCtx, c, m, apart, 1) })
	return nil
}

// giveBack has a forked copy drop memory that was read.
func giveBack(ctx context.Context, child *proc.Frozen, ranges []kernel.Range) error {
	b := child.Batch(child.Leader())
	for _, r := range ranges {
		b.Call(unix.SYS_MADVISE, r.Start, r.Len(), unix.MADV_DONTNEED)
	}
	return b.Run(ctx)
}

// lend leaves the contents of an object where they are, until the processes go on.
func lend(a *objectAccess, runs []kernel.Range) *source {
	return &source{runs: runs, held: true, read: a.read, end: func() error {
		a.close()
		return nil
	}}
}

// mayFork decides whether a fork keeps the memory of a process, of present bytes, and deducts what the fork
// may need from the checkpoint's room. If one process has to stay frozen, all do, and a fork gains nothing.
func (s *snapshot) mayFork(q *space, present int64) choice {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.standing != "" {
		return choice{reason: s.standing}
	}
	c := decide(BackingDisk, q.habits.outlook(present, present, s.room, q.reaper))
	if c.fork {
		s.room -= present
	}
	return c
}

// contents returns the memory of all processes and objects, as far as captured.
func (s *snapshot) contents() []pages {
	var out []pages
	for _, c := range s.procs {
		if c != nil && c.pages != nil {
			out = append(out, c.pages)
		}
	}
	for _, o := range s.objects {
		if o.pages != nil {
			out = append(out, o.pages)
		}
	}
	return out
}

// settle releases memory that the image now holds: all of it, or only what was never copied. From then
// on a rollback reads it from the image. What the next epoch needs to write only the changes is kept.
// Precondition: s has its reader.
func (s *snapshot) settle(g *group, all bool) error {
	for _, c := range s.procs {
		pr, err := s.reader.Process(c.image.PID)
		if err != nil {
			return err
		}
		c.pages = g.settled(c.pages, pr, all)
	}
	for i, o := range s.objects {
		pr, err := s.reader.Object(i + 1)
		if err != nil {
			return err
		}
		o.pages = g.settled(o.pages, pr, all)
	}
	return nil
}

func (g *group) settled(p pages, pr *image.PageReader, all bool) pages {
	switch p := p.(type) {
	case *source:
		p.free()
	case *memory:
		if !all {
			return p
		}
		g.giveBuffer(p.buf)
	default:
		return p
	}
	now := newStored(pr)
	now.taken = p.from()
	return now
}
