package pause

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// askReapers finds out which processes have an ancestor in the pod that reaps orphans: that ancestor would
// become the parent of the forked copies. A process that is a reaper itself is detected when it is forked.
func (g *group) askReapers(ctx context.Context) error {
	procs := g.List()
	if !slices.ContainsFunc(procs, func(q *tree.Process) bool { return q.Parent != 0 }) {
		return nil
	}
	err := g.Each(ctx, func(ctx context.Context, q *tree.Process) error {
		b := q.Frozen.Batch(q.Frozen.Leader())
		flag := b.Alloc(8)
		pid := b.Call(unix.SYS_GETPID)
		b.Call(unix.SYS_PRCTL, unix.PR_GET_CHILD_SUBREAPER, flag)
		if err := b.Run(ctx); errors.Is(err, proc.ErrUnsupported) {
			return nil // its capture names the reason
		} else if err != nil {
			return fmt.Errorf("look for reapers: %w", err)
		}
		raw, err := b.Read(flag, 4)
		if err != nil {
			return err
		}
		g.space(q).reaper = pid.Ret == 1 || !slices.Equal(raw, make([]byte, 4))
		return nil
	})
	if err != nil {
		return err
	}
	for _, q := range procs { // parents first
		if up := g.space(g.Known(q.Parent)); up != nil && up.reaper {
			g.space(q).reaper = true
		}
	}
	return nil
}

// retain keeps the memory that a scan found: in a copy, or in place if there is no room for a copy.
func (p *Pod) retain(ctx context.Context, q *space, c *captured, s *scanned, procs int, obs *tree.Obstacles) error {
	if p.cfg.Backing == BackingDisk {
		p.leave(ctx, q, c, s, obs)
		return nil
	}
	if p.tentative.lean && p.leaveForked(ctx, q, c, s) {
		return nil
	}
	begin := time.Now()
	m, wanted, err := p.group.place(ctx, q, s)
	c.times["buffer"] = ms(time.Since(begin))
	switch {
	case errors.Is(err, ErrBudget):
		p.leave(ctx, q, c, s, obs)
	case err != nil:
		return err
	default:
		c.pages = m
		p.keep(ctx, q, c, m, wanted, procs)
	}
	return nil
}

// keep chooses the backing of q's memory and starts the copy of what must be
// copied now: all that changed, or with a fork only what the fork does not
// inherit.
func (p *Pod) keep(ctx context.Context, q *space, c *captured, m *memory, wanted []kernel.Range, procs int) {
	changed, present := total(wanted), total(m.runs)
	c.copied = changed
	room := int64(0)
	if p.cfg.Backing != BackingCopy {
		room = p.group.room() / int64(max(1, procs))
	}
	if cost := q.afterFork.Swap(0); cost > 0 {
		q.habits.after = time.Duration(cost)
	}
	c.choice = decide(p.cfg.Backing, q.habits.outlook(changed, present, room, q.reaper))
	now := wanted
	if c.choice.fork {
		begin := time.Now()
		child, err := q.fork(ctx, c)
		switch {
		case errors.Is(err, proc.ErrReaper):
			c.choice = choice{reason: proc.ErrReaper.Error()}
		case err != nil:
			c.choice = choice{reason: fmt.Sprintf("no fork: %v", err)}
		default:
			c.child = child
			q.habits.forkRate = rate(q.habits.forkRate, present, time.Since(begin))
			now = intersect(wanted, c.apart)
			c.later = subtract(wanted, c.apart)
		}
		c.times["fork"] = ms(time.Since(begin))
	}
	q.habits.last = time.Now()
	if len(now) == 0 {
		return
	}
	p.tentative.copies.Go(func() error { return q.copyNow(p.tentative.copyCtx, c, m, now, p.cfg.workers(procs)) })
}

// copyNow copies ranges of the frozen process into m, which must contain them.
func (q *space) copyNow(ctx context.Context, c *captured, m *memory, ranges []kernel.Range, workers int) error {
	begin := time.Now()
	forced, err := q.sharedPages(ranges)
	if err == nil {
		forced = kernel.Joined(append(forced, c.forced...))
		err = copyIn(ctx, q.Frozen, m, ranges, forced, workers)
	}
	if err != nil {
		m.scan = 0 // it is of no use for the next copy
		return err
	}
	c.copyTook = time.Since(begin)
	return nil
}

// fork makes a frozen copy of the process that c describes, without shared memory: the program would see the
// copy in the number of attachments of a System V segment, and could not seal a memfd. The copy also lacks
// memory that is excluded from checkpoints, so the program writes to that memory without copy-on-write faults.
func (q *space) fork(ctx context.Context, c *captured) (*proc.Frozen, error) {
	apart := subtract(c.unkept, c.apart) // the rest has such advice of its own
	err := q.advise(ctx, apart, unix.MADV_DONTFORK)
	var child *proc.Frozen
	if err == nil {
		child, err = q.Frozen.Fork(ctx)
	}
	back := twice(func() error { return q.advise(context.WithoutCancel(ctx), apart, unix.MADV_DOFORK) })
	if back != nil && child != nil {
		back = errors.Join(back, child.Kill())
	}
	if err = errors.Join(err, back); err != nil {
		return nil, err
	}
	var shared []kernel.Range
	for i := range c.image.Maps {
		if m := &c.image.Maps[i]; m.Shared {
			shared = append(shared, kernel.Range{Start: m.Start, End: m.End})
		}
	}
	if len(shared) > 0 {
		b := child.Batch(child.Leader())
		for _, r := range kernel.Joined(shared) {
			b.Call(unix.SYS_MUNMAP, r.Start, r.Len())
		}
		if err := b.Run(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("unmap shared memory of the copy: %w", err), child.Kill())
		}
	}
	// If memory runs out, the kernel should kill the copy and not the program: then only an epoch is
	// lost. If this write fails, the kernel picks the victim by itself.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", child.PID), []byte("1000"), 0)
	return child, nil
}

// advise has the process call madvise(2) for each of the ranges.
func (q *space) advise(ctx context.Context, ranges []kernel.Range, how uint64) error {
	if len(ranges) == 0 {
		return nil
	}
	b := q.Frozen.Batch(q.Frozen.Leader())
	for _, r := range ranges {
		b.Call(unix.SYS_MADVISE, r.Start, r.Len(), how)
	}
	return b.Run(ctx)
}

// room is how many more bytes the budget allows.
func (g *group) room() int64 {
	pids := g.PIDs()
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.cfg.Budget > 0:
		return g.cfg.Budget - g.inUse
	case g.cfg.Backing == BackingDisk: // no copy needs memory as well
		return g.available(pids...) / 4 * 3
	}
	return g.available(pids...) / 2
}

// learn notes how fast memory was copied during the stall, and how many threads there are.
func (s *snapshot) learn(g *group) {
	g.threads = 0
	for _, c := range s.procs {
		g.threads += len(c.image.Threads)
		if q := g.space(g.Known(c.pid)); q != nil && c.child == nil && c.copyTook > 0 {
			q.habits.copyRate = rate(q.habits.copyRate, c.copied, c.copyTook)
			q.habits.after /= 2 // it decays, so that a fork is eventually tried again
		}
	}
}

// background is the copying that continues after the ranks resume.
type background struct {
	cancel context.CancelFunc
	hurry  func()        // begin at once
	done   chan struct{} // closed when nothing is copied any more and the children are gone
	err    error         // valid once done is closed
}

// copyLater starts to copy from the forked children, which are killed afterwards. The copying outlives
// the calling step; finish waits for it, endForks cancels it.
//
// Copying begins when it is waited for, or after graceOfPeers at the latest. While other pods are still
// resuming their ranks, it would compete with them for cores and lengthen the stall of the job.
func (s *snapshot) copyLater(ctx context.Context, g *group) {
	if s.later != nil {
		return
	}
	forked := slices.DeleteFunc(slices.Clone(s.procs), func(c *captured) bool { return c.child == nil })
	if len(forked) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	urgent, hurry := context.WithCancel(ctx)
	b := &background{cancel: cancel, hurry: hurry, done: make(chan struct{})}
	s.later = b
	eg, ctx := errgroup.WithContext(ctx)
	eg.SetLimit(backgroundCopies)
	go func() {
		grace := time.NewTimer(graceOfPeers)
		select {
		case <-grace.C:
		case <-urgent.Done():
		}
		grace.Stop()
		hurry()
		for _, c := range forked {
			eg.Go(func() error { return copyChild(ctx, c.pages.from().of, c) })
		}
		b.err = eg.Wait()
		cancel()
		close(b.done)
	}()
}

// graceOfPeers is how long other pods may need to resume their ranks.
const graceOfPeers = 100 * time.Millisecond

// backgroundCopies is how many processes are copied at a time while the ranks run. It is a trade-off:
// the ranks need the cores, but pay a page copy for each page that they write meanwhile.
const backgroundCopies = 2

// copyChild copies from the child what was not copied in the stall, and ends the child. It records in
// q, which may be nil, what the fork cost the program.
func copyChild(ctx context.Context, q *space, c *captured) (err error) {
	m := c.pages.(*memory) //nolint:forcetypeassert // only RAM copies have children
	faults := minorFaults(c.pid)
	defer func() {
		err = errors.Join(err, c.child.Discard())
		if err != nil {
			m.scan = 0 // it is of no use for the next copy
			err = fmt.Errorf("rank %d: copy memory after the fork: %w", c.rank, err)
		}
		if q == nil {
			return
		}
		q.stale.Store(err != nil)
		if n := minorFaults(c.pid); err == nil && n > faults {
			q.afterFork.Store(int64(n-faults) * int64(faultCost))
		}
	}()
	if err := checkInherited(c.child, c.later); err != nil {
		return err
	}
	return copyForced(ctx, c.child, m, intersect(m.runs, c.later), 1)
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
	if missing := subtract(wanted, kernel.Joined(have)); len(missing) > 0 {
		return fmt.Errorf("%x-%x is not in the copy: %w", missing[0].Start, missing[0].End, errAdvice)
	}
	return nil
}

// finish waits until the copy is complete.
func (s *snapshot) finish(ctx context.Context) error {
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
func (s *snapshot) endForks() {
	if s.later != nil {
		s.later.cancel()
		<-s.later.done // soon: pieces are small, and a killed child ends
		return
	}
	for _, c := range s.procs {
		if c == nil || c.child == nil {
			continue
		}
		_ = c.child.Discard() // it dies with its tracer at the latest
		if m, ok := c.pages.(*memory); ok {
			m.scan = 0 // never filled
		}
	}
}

// apart returns the private memory that a fork does not copy.
func apart(maps []image.Mapping) []kernel.Range {
	var out []kernel.Range
	for i := range maps {
		v := &maps[i]
		if process.IsPrivate(v) && (slices.Contains(v.Advice, "dc") || slices.Contains(v.Advice, "wf")) {
			out = append(out, kernel.Range{Start: v.Start, End: v.End})
		}
	}
	return kernel.Joined(out)
}

// minorFaults counts the page faults of a process; 0 when it is gone.
func minorFaults(pid int) uint64 {
	st, err := proc.ReadStat(pid)
	if err != nil {
		return 0
	}
	return st.MinFlt
}
