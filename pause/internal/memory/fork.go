package memory

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/proc"
)

// fork makes a frozen copy of the process that c describes, without shared memory: the program would see the
// copy in the number of attachments of a System V segment, and could not seal a memfd. The copy also lacks
// memory that is excluded from checkpoints, so the program writes to that memory without copy-on-write faults.
func (q *space) fork(ctx context.Context, c *Copy) (*proc.Frozen, error) {
	apart := kernel.Subtract(c.unkept, c.apart) // the rest has such advice of its own
	err := advise(ctx, q.Frozen, apart, unix.MADV_DONTFORK)
	var child *proc.Frozen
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
	if len(c.shared) > 0 {
		b := child.Batch(child.Leader())
		for _, r := range kernel.Joined(c.shared) {
			b.Call(unix.SYS_MUNMAP, r.Start, r.Len())
		}
		if err := b.Run(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("unmap shared memory of the copy: %w", err), child.Kill())
		}
	}
	// If memory runs out, the kernel should kill the copy and not the program: then only an epoch is
	// lost. If this write fails, the kernel picks the victim by itself.
	_ = os.WriteFile(procfs.Path(child.PID, "oom_score_adj"), []byte("1000"), 0)
	c.unforked = newSignal()
	return child, nil
}

// discard ends the fork of c.
func (c *Copy) discard(child *proc.Frozen) error {
	defer c.unforked.send()
	return child.Discard()
}

// advise has the process call madvise(2) for each of the ranges.
func advise(ctx context.Context, f *proc.Frozen, ranges []kernel.Range, how uint64) error {
	if len(ranges) == 0 {
		return nil
	}
	b := f.Batch(f.Leader())
	for _, r := range ranges {
		b.Call(unix.SYS_MADVISE, r.Start, r.Len(), how)
	}
	return b.Run(ctx)
}

// background is the copying that continues after the ranks resume.
type background struct {
	cancel context.CancelFunc
	hurry  func()        // begin at once
	done   chan struct{} // closed when nothing is copied any more and the children are gone
	err    error         // valid once done is closed
}

// CopyLater starts to copy from the forked children, which are killed afterwards. The copying outlives
// the calling step; Finish waits for it, endForks cancels it.
//
// Copying begins when it is waited for, or after graceOfPeers at the latest. While other pods are still
// resuming their ranks, it would compete with them for cores and lengthen the stall of the job.
func (s *Epoch) CopyLater(ctx context.Context) {
	if s.later != nil {
		return
	}
	forked := slices.DeleteFunc(slices.Clone(s.procs), func(c *Copy) bool { return c.child == nil })
	if len(forked) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	urgent, hurry := context.WithTimeout(ctx, graceOfPeers)
	b := &background{cancel: cancel, hurry: hurry, done: make(chan struct{})}
	s.later = b
	eg, ctx := errgroup.WithContext(ctx)
	eg.SetLimit(runtime.GOMAXPROCS(0))
	workers := max(1, runtime.GOMAXPROCS(0)/len(forked))
	go func() {
		for _, c := range forked { // also those whose turn is late: their ranks write already
			if c.choice.tight {
				c.freeOutdated()
			}
		}
		<-urgent.Done()
		for _, c := range forked {
			eg.Go(func() error { return copyChild(ctx, c, workers) })
		}
		b.err = eg.Wait()
		cancel()
		close(b.done)
	}()
}

// graceOfPeers is how long other pods may need to resume their ranks.
const graceOfPeers = 100 * time.Millisecond

// copyChild copies from the child what was not copied in the stall, and ends the child. It records
// what the fork cost the program.
func copyChild(ctx context.Context, c *Copy, workers int) (err error) {
	q, m := c.of, c.inRAM() // only RAM copies have children
	faults := minorFaults(q.PID)
	defer func() {
		err = errors.Join(err, c.discard(c.child))
		if err != nil {
			m.scan = 0 // it is of no use for the next copy
			err = fmt.Errorf("rank %d: copy memory after the fork: %w", q.Rank, err)
		}
		q.stale.Store(err != nil)
		if n := minorFaults(q.PID); err == nil && n > faults {
			q.afterFork.Store(int64(n-faults) * int64(faultCost))
		}
	}()
	if err := checkInherited(c.child, c.later); err != nil {
		return err
	}
	if c.choice.tight {
		return copyTight(ctx, c, m, workers)
	}
	return copyForced(ctx, c.child, m, kernel.Intersect(m.runs, c.later), workers)
}

// tightBytes is how much copyTight copies before the child drops it.
const tightBytes = 32 << 20

// freeOutdated gives back the pages of the copy that are to come from the child. The price is that the kernel
// has to clear them again.
func (c *Copy) freeOutdated() {
	m := c.inRAM()
	for _, r := range kernel.Intersect(m.runs, c.later) {
		_ = unix.Madvise(m.view(r), unix.MADV_DONTNEED) // else they are overwritten in place
	}
}

// copyTight follows freeOutdated. The child drops the pages that are copied, so that each takes memory in the
// child or in m, never in both.
func copyTight(ctx context.Context, c *Copy, m *ramCopy, workers int) error {
	wanted := kernel.Intersect(m.runs, c.later)
	inherited := kernel.Subtract(kernel.Joined(m.runs), c.apart)
	var from uint64
	for _, unit := range cut(wanted, tightBytes) {
		if err := copyForced(ctx, c.child, m, unit, workers); err != nil {
			return err
		}
		done := kernel.Range{Start: from, End: unit[len(unit)-1].End}
		if err := advise(ctx, c.child, kernel.Intersect(inherited, []kernel.Range{done}), unix.MADV_DONTNEED); err != nil {
			return gone(err)
		}
		from = done.End
	}
	return nil
}

// checkInherited checks that the child has all memory that is to be copied from
// it: madvise(2) may have changed that, which a checkpoint does not notice in the
// stall.
func checkInherited(child *proc.Frozen, wanted []kernel.Range) error {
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

// Finish waits until the copy is complete.
func (s *Epoch) Finish(ctx context.Context) error {
	if s.later == nil {
		return nil
	}
	s.later.hurry()
	select {
	case <-s.later.done:
		return s.later.err
	case <-ctx.Done():
		return fmt.Errorf("copy memory after the fork: %w", context.Cause(ctx))
	}
}

// endForks cancels the copying that is still under way and kills the children.
func (s *Epoch) endForks() {
	if s.later != nil {
		s.later.cancel()
		<-s.later.done // soon: pieces are small, and a killed child ends
		return
	}
	for _, c := range s.procs {
		if c.child == nil {
			continue
		}
		_ = c.discard(c.child) // it dies with its tracer at the latest
		if m, ok := c.pages.(*ramCopy); ok {
			m.scan = 0 // never filled
		}
	}
}

// minorFaults counts the page faults of a process; 0 when it is gone.
func minorFaults(pid int) uint64 {
	st, err := procfs.ReadStat(pid)
	if err != nil {
		return 0
	}
	return st.MinFlt
}
