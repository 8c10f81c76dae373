package memory

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/anonmem"
)

// Bulk is the bulk of a process (package anonmem) at one scan. Its pages stay in the process.
type Bulk struct {
	taken
	Present []kernel.Range
}

// ReadPages reads ranges of a process; local has a buffer for each.
type ReadPages func(local [][]byte, remote []kernel.Range) error

// Read calls read for pages of a process that may have run since the scan. If they are not as they were then, the
// next bulk does not have them among Same. b may be nil.
//
// Expected errors: those of read.
func (b *Bulk) Read(read ReadPages, local [][]byte, remote []kernel.Range) error {
	if b != nil {
		read = b.sums.checkReads(read)
	}
	return read(local, remote)
}

// Rewritten reports whether the running process has written all pages of list since the survey, or counts as
// having done so. Sums cannot tell. It is a hint, and changes no mark. pagemap is that of the process.
func (b *Bulk) Rewritten(sys *kernel.Sys, pagemap *os.File, list []kernel.Range) bool {
	if b.sums != nil {
		return false
	}
	clean, err := sys.PagemapRead(pagemap, b.of.PID, list, func(e uint64) bool { return e&kernel.EntryProtected != 0 })
	return err == nil && len(clean) == 0
}

// Same returns the pages that are known not to have changed since before, which may be nil. The processes
// must not be scanned meanwhile.
func (b *Bulk) Same(before *Bulk) []kernel.Range {
	if before == nil || before.of != b.of || b.of == nil || b.scan == 0 {
		return nil
	}
	written, known := before.listWritten()
	if !known {
		return nil
	}
	return kernel.Subtract(kernel.Intersect(b.Present, before.Present), written)
}

// Bulk returns the bulk that c stands for.
func (c *Copy) Bulk() *Bulk {
	if c.bulk != nil {
		return c.bulk
	}
	return &Bulk{taken: c.taken, Present: kernel.Joined(slices.Clone(c.Ranges()))}
}

// Still makes this the epoch of a move: the processes stay frozen, nothing is copied or forked, and their bulk
// is left out of the image.
func (s *Epoch) Still() {
	s.still = true
	s.Hold("ranks move")
}

// setAside takes the bulk out of what a scan found.
func (c *Copy) setAside(im *image.Process, found *scanned) {
	c.bulk = &Bulk{taken: c.of.lastScan(), Present: kernel.Intersect(found.present, anonmem.Ranges(im.Maps))}
	found.present = kernel.Subtract(found.present, c.bulk.Present)
}

// Survey scans the frozen process p, and tracks its writes from then on. describe gets the mappings and sets
// im.Maps. Call it on the thread of p's tracer.
func (g *Pool) Survey(ctx context.Context, p *tree.Process, im *image.Process, describe func([]procfs.Map) error) (*Bulk, error) {
	q := g.space(p)
	q.chooseTracking()
	maps, err := q.maps()
	if err != nil {
		return nil, err
	}
	if err := errors.Join(describe(maps), q.Frozen.Prepare(ctx)); err != nil {
		return nil, err
	}
	(&Copy{taken: taken{of: q}}).classify(im)
	q.track(ctx, maps)
	q.tracker.moving = true
	defer func() { q.tracker.moving = false }()
	q.tracker.armed, q.tracker.rest, q.tracker.rewrites = false, 0, false // what it wrote in a whole interval says nothing about the next seconds
	found, err := q.scan(ctx, im, true)
	if err != nil {
		return nil, err
	}
	return &Bulk{taken: q.lastScan(), Present: kernel.Intersect(found.present, anonmem.Ranges(im.Maps))}, nil
}
