package memory

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/wishes"
)

// Process starts to keep the private memory of p, and sets im.Guards. describe gets the mappings and sets
// im.Maps; if it adds to obs, the result is nil. Call it on the thread of p's tracer.
func (s *Epoch) Process(ctx context.Context, p *tree.Process, im *image.Process, describe func([]procfs.Map) error, obs *tree.Obstacles, times timing.Parts) (*Copy, error) {
	c := s.procs[slices.IndexFunc(s.procs, func(c *Copy) bool { return c.of.Process == p })]
	q, begin := c.of, time.Now()
	q.chooseTracking(ctx)
	maps, err := q.maps()
	if err == nil {
		err = describe(maps)
	}
	if err != nil || len(obs.List) > 0 {
		return nil, err
	}
	c.times, c.threads = times, len(q.Frozen.Threads)
	c.classify(im)
	times["maps"], begin = timing.MS(time.Since(begin)), time.Now()
	if err := q.Frozen.LeaveVDSO(ctx, process.VDSO(maps)); err != nil {
		return nil, err
	}
	// Map the stub now: the mapping would block while memory is being copied.
	if err := q.Frozen.Prepare(ctx); err != nil {
		return nil, err
	}
	q.track(ctx, maps)
	found, err := q.scan(im, true)
	times["scan"] = timing.MS(time.Since(begin))
	if err != nil {
		return nil, err
	}
	im.Guards = imageRanges(found.guards)
	if c.unkept, err = wishes.Unkept(q.PID, maps, q.Frozen.ReadMem); err != nil {
		return nil, err
	}
	c.unkept = kernel.Intersect(c.unkept, kernel.Joined(rangesOf(im, nil)))
	found.present = kernel.Subtract(found.present, c.unkept)
	if s.still {
		c.setAside(im, found)
	}
	c.unprotected = q.huge.unprotected
	if err = s.retain(ctx, q, c, found, obs); err == nil {
		s.collapseLater(ctx, c)
	}
	return c, err
}

// classify finds the mappings that cannot be copied or forked in the usual way.
func (c *Copy) classify(im *image.Process) {
	c.forced = rangesOf(im, func(v *image.Mapping) bool { return v.Prot&unix.PROT_READ == 0 })
	c.apart = kernel.Joined(rangesOf(im, func(v *image.Mapping) bool { return slices.Contains(v.Advice, "dc") || slices.Contains(v.Advice, "wf") }))
	c.of.orphaned = nil
	for i := range im.Maps {
		v := &im.Maps[i]
		if r := (kernel.Range{Start: v.Start, End: v.End}); v.Shared {
			c.shared = append(c.shared, r)
		} else if v.Gone != nil && v.Kind == image.MapAnon {
			c.of.orphaned = append(c.of.orphaned, Readable(c.of.Frozen, r))
		}
	}
}

// retain keeps the memory that a scan found: in a copy, or in place if there is no room for a copy.
func (s *Epoch) retain(ctx context.Context, q *space, c *Copy, found *scanned, obs *tree.Obstacles) error {
	if s.pool.Options.Backing == backingDisk || s.still {
		s.leave(ctx, q, c, found, obs)
		return nil
	}
	if s.lean && s.leaveForked(ctx, q, c, found) {
		return nil
	}
	begin := time.Now()
	m, wanted, err := s.pool.place(q, found)
	c.times["buffer"] = timing.MS(time.Since(begin))
	switch {
	case errors.Is(err, ErrBudget):
		s.leave(ctx, q, c, found, obs)
	case err != nil:
		return err
	default:
		c.pages = m
		s.keep(ctx, q, c, m, wanted)
	}
	return nil
}

// keep chooses the backing of q's memory and starts the copy of what must be
// copied now: all that changed, or with a fork only what the fork does not
// inherit.
func (s *Epoch) keep(ctx context.Context, q *space, c *Copy, m *ramCopy, wanted []kernel.Range) {
	changed, present := kernel.Total(wanted), kernel.Total(m.runs)
	c.copied = changed
	room := int64(0)
	if s.pool.Options.Backing != backingCopy {
		room = s.spare() / int64(len(s.procs))
	}
	if l := s.pool.Options.Polled; l.Virtual > 0 || l.IsSet() && room < present { // it would count a tight fork in full
		room = 0
	}
	if cost := q.afterFork.Swap(0); cost > 0 {
		q.habits.after = time.Duration(cost)
	}
	c.choice = decide(s.pool.Options.Backing, q.habits.outlook(changed, present, room, q.reaper))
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
			now = kernel.Intersect(wanted, c.apart)
			c.later = kernel.Subtract(wanted, c.apart)
		}
		c.times["fork"] = timing.MS(time.Since(begin))
	}
	q.habits.last = time.Now()
	if len(now) == 0 {
		return
	}
	s.copies.Go(func() error { return q.copyNow(s.copyCtx, c, m, now, s.pool.Workers(len(s.procs))) })
}

// copyNow copies ranges of the frozen process into m, which must contain them.
func (q *space) copyNow(ctx context.Context, c *Copy, m *ramCopy, ranges []kernel.Range, workers int) error {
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

// learn notes how fast memory was copied during the stall, and how many threads there are.
func (s *Epoch) learn() {
	s.pool.threads = 0
	for _, c := range s.procs {
		s.pool.threads += c.threads
		if q := c.of; c.child == nil && c.copyTook > 0 {
			q.habits.copyRate = rate(q.habits.copyRate, c.copied, c.copyTook)
			q.habits.after /= 2 // it decays, so that a fork is eventually tried again
		}
	}
}

// Writers says who can change a shared object.
type Writers int

// The writers of an object.
const (
	Anyone    Writers = iota // the other pods of a job, too, which run on while this one lingers
	PodOnly                  // only processes of this pod
	Immutable                // it can be read after the stall
)

// Object copies the runs of a shared object, or leaves them where they are. done is called when read is
// no longer needed.
//
// Expected errors: ErrBudget, if freezing the processes for longer would not preserve the object.
func (s *Epoch) Object(ctx context.Context, w Writers, runs []kernel.Range, read func(kernel.Range, []byte) error, done func()) (*Copy, error) {
	g, c := s.pool, &Copy{pool: s.pool}
	s.mu.Lock()
	s.objects = append(s.objects, c)
	s.mu.Unlock()
	runs = kernel.Pieces(runs, unitSize)
	lend := func() (*Copy, error) {
		c.pages = &source{runs: runs, held: w != Immutable, read: read, end: done}
		return c, nil
	}
	mayStand := g.Options.mayStand() && (!g.Options.MayLinger || w == PodOnly)
	if w == Immutable || mayStand && s.Held() != "" {
		return lend()
	}
	buf, err := g.takeBuffer(int(kernel.Total(runs)))
	if errors.Is(err, ErrBudget) && mayStand {
		s.Hold(fmt.Sprintf("shared memory cannot be copied: %v", err))
		return lend()
	}
	defer done()
	if err != nil {
		return nil, err
	}
	m := newRAMCopy(runs, buf)
	c.pages = m
	return c, spread(ctx, g.Workers(1), len(runs), func(i int) error { return read(runs[i], m.view(runs[i])) })
}
