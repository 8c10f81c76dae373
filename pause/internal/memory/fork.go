package memory

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/oom"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/process/ptrace"
)

// tryFork keeps the memory of a process in a fork, so that the program can run on while the image is written from
// that. It returns why that is not possible, worded for the user, or "".
func (s *Epoch) tryFork(ctx context.Context, c *Copy) (why string) {
	apart := kernel.Intersect(c.runs, c.apart)
	need := c.Bytes() + bufferSize(kernel.Total(apart)) - kernel.Total(apart) // the program may write every page
	switch {
	case s.Held() != "": // if one process stays frozen, all do
		return s.Held()
	case c.of.reaper:
		return ptrace.ErrReaper.Error()
	case s.pool.Options.Polled.Virtual > 0:
		return "a fork would count against the limit of virtual memory"
	case oom.CheckGroup(s.pool.gauge) != nil:
		return oom.ErrGroup.Error()
	case !s.budget.take(need):
		return fmt.Sprintf("the memory budget has %d MB left, a fork may need %d", s.budget.left()>>20, need>>20)
	}
	begin := time.Now()
	child, err := c.of.fork(ctx, c)
	c.times["fork"] = timing.MS(time.Since(begin))
	if err != nil {
		if s.budget.give(need); errors.Is(err, ptrace.ErrReaper) {
			return ptrace.ErrReaper.Error()
		}
		return fmt.Sprintf("no fork: %v", err)
	}
	c.src = c.forkSource(child, kernel.Subtract(c.runs, apart))
	return ""
}

// forkSource returns the source for the pages that child has inherited. It owns child.
func (c *Copy) forkSource(child *ptrace.Frozen, inherited []kernel.Range) *source {
	q, src, release := c.of, &source{readers: sourceReaders()}, c.of.KeepTracer()
	read := c.sums.checkReads(readEach(func(r kernel.Range, dst []byte) error { return child.ReadForce(r.Start, dst) }))
	src.read = func(r kernel.Range, dst []byte) error { return read([][]byte{dst}, []kernel.Range{r}) }
	src.check = func() error {
		err := checkInherited(child, inherited)
		q.stale.Store(err != nil)
		return err
	}
	src.end = func() {
		defer release()
		defer c.unforked.send()
		_ = child.Discard() // a forked copy dies with its tracer at the latest
	}
	src.drop = func(ctx context.Context, ranges ...kernel.Range) error {
		ranges = kernel.Joined(ranges)
		err := advise(ctx, child, ranges, unix.MADV_DONTNEED)
		if err == nil {
			src.forked.Add(-kernel.Total(ranges))
		}
		return err
	}
	src.forked.Store(kernel.Total(inherited))
	return src
}

// fork makes a frozen copy of the process that c describes, without shared memory: the program would see the
// copy in the number of attachments of a System V segment, and could not seal a memfd. The copy also lacks
// memory that is excluded from checkpoints, so the program writes to that memory without copy-on-write faults.
func (q *space) fork(ctx context.Context, c *Copy) (*ptrace.Frozen, error) {
	apart := kernel.Subtract(c.unkept, c.apart) // the rest has such advice of its own
	err := advise(ctx, q.Frozen, apart, unix.MADV_DONTFORK)
	var child *ptrace.Frozen
	if err == nil {
		child, err = q.Frozen.Fork(ctx)
	}
	back := twice(func() error { return advise(context.WithoutCancel(ctx), q.Frozen, apart, unix.MADV_DOFORK) })
	if back != nil && child != nil {
		back = errors.Join(back, child.Kill())
	}
	if err = errors.Join(err, back); err != nil {
		return nil, err
	}
	if len(c.sharedMaps) > 0 {
		b := child.Batch(child.Leader())
		for _, r := range kernel.Joined(c.sharedMaps) {
			b.Call(unix.SYS_MUNMAP, r.Start, r.Len())
		}
		if err := b.Run(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("unmap shared memory of the copy: %w", err), child.Kill())
		}
	}
	oom.MarkExpendable(child.PID)
	c.unforked = newSignal()
	return child, nil
}

// advise has the process call madvise(2) for each of the ranges.
func advise(ctx context.Context, f *ptrace.Frozen, ranges []kernel.Range, how uint64) error {
	if len(ranges) == 0 {
		return nil
	}
	b := f.Batch(f.Leader())
	for _, r := range ranges {
		b.Call(unix.SYS_MADVISE, r.Start, r.Len(), how)
	}
	return b.Run(ctx)
}

// checkInherited checks that the child has all memory that is to be copied from
// it: madvise(2) may have changed that, which a checkpoint does not notice in the
// stall.
func checkInherited(child *ptrace.Frozen, wanted []kernel.Range) error {
	maps, err := child.SMaps()
	if err != nil {
		return err
	}
	var have []kernel.Range
	for i := range maps {
		if !maps[i].HasFlag("wf") {
			have = append(have, maps[i].Range)
		}
	}
	if missing := kernel.Subtract(wanted, kernel.Joined(have)); len(missing) > 0 {
		return fmt.Errorf("%x-%x is not in the copy: %w", missing[0].Start, missing[0].End, errAdvice)
	}
	return nil
}

// errAdvice means that an unnoticed madvise(2) changed what a fork inherits of a mapping. The next
// checkpoint reads the flags again.
var errAdvice = errors.New("madvise(2) changed what a fork inherits")
