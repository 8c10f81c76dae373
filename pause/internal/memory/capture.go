package memory

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/wishes"
)

// Process finds the private memory of p, which Fill then copies, and sets im.Guards. describe gets the mappings and sets
// im.Maps; if it adds to obs, the result is nil. Call it on the thread of p's tracer.
func (s *Epoch) Process(ctx context.Context, p *tree.Process, im *image.Process, describe func([]procfs.Map) error, obs *tree.Obstacles, times timing.Parts) (*Copy, error) {
	c := s.procs[slices.IndexFunc(s.procs, func(c *Copy) bool { return c.of.Process == p })]
	q, begin := c.of, time.Now()
	q.chooseTracking()
	maps, err := q.maps()
	if err == nil {
		err = describe(maps)
	}
	if err != nil || len(obs.List) > 0 {
		return nil, err
	}
	c.im, c.times, c.threads = im, times, len(q.Frozen.Threads)
	c.forkShared = q.Kin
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
	found, err := q.scan(ctx, im, true)
	times["scan"] = timing.MS(time.Since(begin))
	if err != nil {
		return nil, err
	}
	im.Guards = imageRanges(found.guards)
	if c.unkept, err = wishes.Unkept(q.PID, maps, q.Frozen.ReadMem); err != nil {
		return nil, err
	}
	// getrandom(3) keeps its state in MAP_DROPPABLE pages, which may vanish at any time. It must not repeat itself.
	droppable := rangesOf(im, func(v *image.Mapping) bool { return slices.Contains(v.Advice, "dp") })
	c.unkept = kernel.Intersect(kernel.Joined(append(c.unkept, droppable...)), kernel.Joined(rangesOf(im, nil)))
	found.present = kernel.Subtract(found.present, c.unkept)
	if s.still {
		c.setAside(im, found)
	}
	c.runs, c.taken = found.present, q.lastScan()
	if s.forks {
		c.unforkable = s.tryFork(ctx, c)
	}
	if c.unforkable != "" && s.pool.Options.Backing == backingDisk {
		s.Hold(c.unforkable)
	}
	s.collapseLater(ctx, c)
	return c, nil
}

// classify finds the mappings that cannot be copied or forked in the usual way.
func (c *Copy) classify(im *image.Process) {
	c.apart = kernel.Joined(rangesOf(im, func(v *image.Mapping) bool { return slices.Contains(v.Advice, "dc") || slices.Contains(v.Advice, "wf") }))
	c.of.orphaned = nil
	for i := range im.Maps {
		v := &im.Maps[i]
		if r := (kernel.Range{Start: v.Start, End: v.End}); v.Shared {
			c.sharedMaps = append(c.sharedMaps, r)
		} else if v.Gone != nil && v.Kind == image.MapAnon {
			c.of.orphaned = append(c.of.orphaned, Readable(c.of.Frozen, r))
		}
	}
}

// Writers says who can change a shared object.
type Writers int

// The writers of an object.
const (
	Anyone    Writers = iota // the other pods of a job or the supervisor, too, which run on while this pod lingers
	PodOnly                  // only processes of this pod
	Immutable                // it can be read after the stall
)

// Object copies the runs of the shared object with the given number, as far as there is room; the rest stays where it
// is. done is called when read is no longer needed.
//
// Expected errors: ErrBudget, if freezing the processes for longer would not preserve the object.
func (s *Epoch) Object(ctx context.Context, number int, w Writers, runs []kernel.Range, read func(kernel.Range, []byte) error, done func()) (*Copy, error) {
	g, c := s.pool, &Copy{pool: s.pool, number: number, runs: kernel.Pieces(runs, unitSize)}
	s.mu.Lock()
	s.objects[number] = c
	s.mu.Unlock()
	if w == Immutable {
		c.src = &source{read: read, end: done}
		return c, nil
	}
	defer func() {
		if c.src == nil {
			done()
		}
	}()
	st, size := s.newStaging(c), bufferSize(c.Bytes())
	st.read = readEach(read)
	c.required = !g.Options.mayStand() || g.Options.MayLinger && w == Anyone
	var err error
	switch {
	case c.required && s.budget.require(size):
		err = st.placeAll()
	case c.required:
		err = fmt.Errorf("it needs %s of memory, and %s are left: %w", job.SizeText(size), job.SizeText(s.budget.left()), ErrBudget)
	default:
		if err = st.placeWithin(&s.budget, s.budget.take(size)); err == nil && st.unplaced > 0 {
			c.src = &source{held: true, read: read, end: done}
			s.Hold(fmt.Sprintf("shared memory cannot be copied: the memory budget lacks %s", job.SizeText(st.unplaced)))
		}
	}
	if err != nil {
		return nil, err
	}
	return c, fill(ctx, g.Workers(1), st)
}
