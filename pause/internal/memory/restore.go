package memory

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// Restore is the private memory that a process needs written to be as at an epoch.
type Restore struct {
	Ranges []kernel.Range
	Target *process.Memory
	from   *Copy
}

// SkipFiles leaves out the mappings of p that have a file. Their pages may lie beyond the current end of
// the file, or be dropped when the file is truncated.
func (r *Restore) SkipFiles(p *image.Process) {
	r.Ranges = kernel.Intersect(r.Ranges, rangesOf(p, func(m *image.Mapping) bool { return m.File == nil && m.Gone == nil && m.Object == 0 }))
}

// Write writes the ranges.
func (r *Restore) Write(ctx context.Context, workers int) error {
	if len(r.Ranges) == 0 {
		return nil
	}
	return r.from.each(ctx, workers, r.Ranges, r.Target.Write)
}

// Frozen is what the steps of a rollback have learnt and done since a process was frozen.
type Frozen struct {
	Maps   process.MapCache
	Loaded []kernel.Range // what an earlier Restore has written
}

// Restore drops the pages of p that c does not have, and finds those that must be written. p has the
// mappings of im. since may be nil.
func (g *Pool) Restore(ctx context.Context, p *tree.Process, im *image.Process, c *Copy, since *Frozen) (*Restore, error) {
	since = cmp.Or(since, &Frozen{})
	q := g.space(p)
	mem, err := process.NewMemory(q.Frozen, im, q.Kin)
	if err != nil {
		return nil, err
	}
	if err := q.findOrphaned(im); err != nil {
		return nil, err
	}
	live, err := q.scan(ctx, im, false)
	if err != nil {
		return nil, err
	}
	kept := c.runs
	extra := kernel.Joined(kernel.Subtract(live.present, kept))
	if len(extra) > 0 {
		if err := mem.Drop(ctx, extra); err != nil {
			return nil, fmt.Errorf("drop pages: %w", err)
		}
	}
	if err := mem.Guard(ctx, imageRanges(live.guards), im.Guards); err != nil {
		return nil, err
	}
	if err := q.collapseNow(ctx, kernel.Joined(kept)); err != nil {
		return nil, fmt.Errorf("restore huge pages: %w", err)
	}
	lazy, err := q.lazilyFreed(kept, since.Maps.Seen())
	if err != nil {
		return nil, err
	}
	mem.Overwrite(lazy)
	q.tracker.restored = true
	within := kernel.Subtract(kernel.Joined(append(lazy, q.changed(c, live)...)), kernel.Intersect(since.Loaded, live.present))
	return &Restore{Ranges: within, Target: mem, from: c}, nil
}

// lazilyFreed returns the kept pages that the program may have given up with MADV_FREE. They look unchanged,
// but the kernel may discard them until they are written again. It only counts them for each mapping, and
// the most recent ones merely as clean. maps are its smaps at any time since it was frozen; nil: they are read.
func (q *space) lazilyFreed(kept []kernel.Range, maps []procfs.Map) (_ []kernel.Range, err error) {
	if maps == nil {
		if maps, err = q.Frozen.SMaps(); err != nil {
			return nil, err
		}
	}
	var lazy, clean []kernel.Range
	for i := range maps {
		if m := &maps[i]; m.LazyFree > 0 {
			lazy = append(lazy, m.Range)
		} else if m.Ino == 0 && m.PrivateClean > 0 {
			clean = append(clean, m.Range)
		}
	}
	clean = kernel.Intersect(kept, clean)
	shared, err := q.sharedPages(clean) // a fork also makes pages clean; these stay shared
	return kernel.Joined(append(kernel.Intersect(kept, lazy), kernel.Subtract(clean, shared)...)), err
}

// findOrphaned determines which mappings are still backed by deleted files; the recreated ones are
// anonymous and empty.
func (q *space) findOrphaned(im *image.Process) error {
	q.orphaned = nil
	if !slices.ContainsFunc(im.Maps, func(v image.Mapping) bool { return v.Gone != nil }) {
		return nil
	}
	live, err := q.Frozen.Maps()
	if err != nil {
		return err
	}
	for i := range live {
		ofObject := func(v image.Mapping) bool { return v.Object != 0 && v.Start <= live[i].Start && live[i].Start < v.End }
		if v, why := process.Describe(&live[i]); why == "" && v.Gone != nil && !slices.ContainsFunc(im.Maps, ofObject) {
			q.orphaned = append(q.orphaned, Readable(q.Frozen, live[i].Range))
		}
	}
	return nil
}

// changed returns the kept pages that may differ from what the process has:
// written since the epoch, or not there.
func (q *space) changed(c *Copy, live *scanned) []kernel.Range {
	kept := c.runs
	if c.of != q { // the scans are those of another tracker
		return kept
	}
	written, ok := c.listWritten()
	if !ok {
		return kept
	}
	written = kernel.Joined(append(written, live.written...))
	return kernel.Joined(append(kernel.Subtract(kept, kernel.Joined(live.present)), kernel.Intersect(kept, written)...))
}
