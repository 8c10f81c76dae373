package memory

import (
	"context"
	"errors"
	"hash/maphash"
	"os"
	"slices"
	"sync"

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
	soft    bool // writes are tracked by soft-dirty bits

	// The rest is for a survey by soft-dirty bits.
	layout   layout
	seed     maphash.Seed
	mu       sync.Mutex     // guards doubtful
	doubtful []kernel.Range // pages that Read may have got wrong although no scan finds them written
}

// ReadPages reads ranges of a process; local has a buffer for each.
type ReadPages func(local [][]byte, remote []kernel.Range) error

// Read calls read for pages of a process that may have run since the scan. If they are not as they were then, the
// next bulk does not have them among Same. b may be nil, and so may pagemap, which is that of the process.
//
// Expected errors: those of read.
func (b *Bulk) Read(sys *kernel.Sys, pagemap *os.File, read ReadPages, local [][]byte, remote []kernel.Range) error {
	if b == nil || !b.soft {
		return read(local, remote)
	}
	probe := func(addr uint64, page []byte) bool {
		one := []kernel.Range{{Start: addr, End: addr + pageSize}}
		if pagemap == nil || read([][]byte{page}, one) != nil {
			return false
		}
		clean, err := sys.PagemapRead(pagemap, b.of.PID, one, isClean)
		return err == nil && len(clean) > 0
	}
	doubtful, err := b.layout.readRunning(read, probe, b.seed, local, remote)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.doubtful = append(b.doubtful, doubtful...)
	return err
}

// Rewritten reports whether the running process has written all pages of list since the survey, or counts as
// having done so. It is a hint, and changes no mark. pagemap is that of the process.
func (b *Bulk) Rewritten(sys *kernel.Sys, pagemap *os.File, list []kernel.Range) bool {
	clean, err := sys.PagemapRead(pagemap, b.of.PID, list, func(e uint64) bool {
		if b.soft {
			return e&kernel.EntrySoftDirty == 0
		}
		return e&kernel.EntryProtected != 0
	})
	return err == nil && len(clean) == 0
}

// Same returns the pages that are known not to have changed since before, which may be nil. The processes
// must not be scanned meanwhile.
func (b *Bulk) Same(before *Bulk) []kernel.Range {
	if before == nil || before.of != b.of || b.of == nil || b.scan == 0 {
		return nil
	}
	written, known := b.of.tracker.since(before.scan)
	if !known {
		return nil
	}
	before.mu.Lock()
	defer before.mu.Unlock()
	return kernel.Subtract(kernel.Intersect(b.Present, before.Present), kernel.Joined(append(written, before.doubtful...)))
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
	q.chooseTracking(ctx)
	maps, err := q.maps()
	if err != nil {
		return nil, err
	}
	if err := errors.Join(describe(maps), q.Frozen.Prepare(ctx)); err != nil {
		return nil, err
	}
	(&Copy{taken: taken{of: q}}).classify(im)
	q.track(ctx, maps)
	hashes := q.tracker.hashes // they would not describe pages that are read while the process runs
	q.tracker.hashes = nil
	q.tracker.moving = true
	defer func() { q.tracker.hashes, q.tracker.moving = hashes, false }()
	q.tracker.armed, q.tracker.rest, q.tracker.rewrites = false, 0, false // what it wrote in a whole interval says nothing about the next seconds
	found, err := q.scan(im, true)
	if err != nil {
		return nil, err
	}
	b := &Bulk{taken: q.lastScan(), Present: kernel.Intersect(found.present, anonmem.Ranges(im.Maps))}
	if soft := q.tracker.soft; soft != nil {
		b.soft, b.layout, b.seed = true, soft.layout, soft.seed
	}
	return b, nil
}
