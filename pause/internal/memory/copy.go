package memory

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/meter"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/timing"
)

// Copy is the memory of one process or shared object at an epoch.
type Copy struct {
	pool  *Pool
	pages pages

	// The rest is for processes.
	of      *space
	threads int
	times   timing.Parts // parts of the capture, in ms
	copied  int64        // bytes of pages that were copied
	// forced are parts of private mappings that the process may not read.
	forced []kernel.Range
	// unkept is private memory that the program has excluded from checkpoints.
	unkept []kernel.Range

	// unprotected are huge pages that count as written in any case.
	unprotected []kernel.Range

	bulk *Bulk // of a still epoch, whose pages lack it

	choice   choice         // of the backing
	apart    []kernel.Range // private memory that a fork does not copy
	shared   []kernel.Range // mappings
	child    *proc.Frozen   // the copy that a fork made, to be copied from; nil for none
	unforked *signal        // a fork was made, and has ended; nil if there was none
	later    []kernel.Range // what is copied from child, after the stall
	copyTook time.Duration  // the copy within the stall
}

// FromImage returns the copy that a page file holds; nil gives one without pages.
func FromImage(r *image.PageReader) *Copy {
	if r == nil {
		return &Copy{pages: newRAMCopy(nil, nil)}
	}
	return &Copy{pages: newStored(r)}
}

// Ranges returns the pages that are kept, ascending, not overlapping.
func (c *Copy) Ranges() []kernel.Range { return c.pages.ranges() }

// Bytes is the size of all kept pages.
func (c *Copy) Bytes() int64 { return kernel.Total(c.Ranges()) }

// Each hands all kept pages to fn, in pieces, from several goroutines. data is valid until fn returns.
func (c *Copy) Each(ctx context.Context, workers int, fn func(addr uint64, data []byte) error) error {
	return c.pages.each(ctx, workers, nil, fn)
}

// EachBut hands the kept pages that are not in same to fn, one piece at a time.
func (c *Copy) EachBut(ctx context.Context, same []kernel.Range, fn func(data []byte) error) error {
	left := kernel.Subtract(c.Ranges(), kernel.Joined(slices.Clone(same)))
	if len(left) == 0 {
		return nil
	}
	return c.pages.each(ctx, 1, left, func(_ uint64, data []byte) error { return fn(data) })
}

// inRAM returns the pages if they are in a buffer, and nil otherwise.
func (c *Copy) inRAM() *ramCopy {
	if m, ok := c.pages.(*ramCopy); ok && m.buf != nil {
		return m
	}
	return nil
}

// Settle makes pr stand in for memory that was never copied and, with all, for a copy in RAM. What the next
// epoch needs to write only the changes is kept.
func (c *Copy) Settle(pr *image.PageReader, all bool) {
	if src, ok := c.pages.(*source); ok {
		src.free()
	} else if m := c.inRAM(); m != nil && all {
		c.pool.giveBuffer(m.buf)
	} else {
		return
	}
	now := newStored(pr)
	now.taken = c.pages.from()
	c.pages = now
}

// Unwritten returns the pages that both copies of a process' memory have and that were not written in between.
// Pages written after the later copy may be left out too, because the tracker answers up to its last scan.
func (c *Copy) Unwritten(before *Copy) []kernel.Range {
	old, cur := before.pages.from(), c.pages.from()
	if old.of != cur.of || cur.scan == 0 {
		return nil
	}
	written, known := cur.of.tracker.since(old.scan)
	if !known {
		return nil
	}
	return kernel.Subtract(kernel.Intersect(c.Ranges(), before.Ranges()), written)
}

// EqualUnprotected is EqualPages for the huge pages of a process whose writes were not tracked since before.
func (c *Copy) EqualUnprotected(before *Copy) []kernel.Range {
	return c.equal(before, before.unprotected)
}

// EqualPages returns the pages that are equal in both copies; none if either copy is not, or no longer,
// in memory.
func (c *Copy) EqualPages(before *Copy) []kernel.Range { return c.equal(before, c.Ranges()) }

func (c *Copy) equal(before *Copy, within []kernel.Range) []kernel.Range {
	old, now := before.inRAM(), c.inRAM()
	if old == nil || now == nil {
		return nil
	}
	var same []kernel.Range
	for _, r := range kernel.Intersect(kernel.Intersect(now.runs, old.runs), within) {
		a, b := now.view(r), old.view(r)
		for at := 0; at < len(a); at += pageSize {
			if !bytes.Equal(a[at:at+pageSize], b[at:at+pageSize]) {
				continue
			}
			start := r.Start + uint64(at)
			if k := len(same) - 1; k >= 0 && same[k].End == start {
				same[k].End += pageSize
			} else {
				same = append(same, kernel.Range{Start: start, End: start + pageSize})
			}
		}
	}
	return same
}

// Store writes one page file, without what is the same as in the base.
//
// Memory that is not copied goes through buffers.
func (c *Copy) Store(ctx context.Context, same []kernel.Range, open func() (*image.PageWriter, error)) (err error) {
	pw, err := open()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pw.Close()) }()
	left := []kernel.Range(nil) // all
	if len(same) > 0 {
		if left = Keep(pw, c.Ranges(), same); len(left) == 0 {
			return nil
		}
		meter.From(ctx).Grow(kernel.Total(kernel.Intersect(left, kernel.Joined(same)))) // unchanged, and not worth sharing
	}
	if src, ok := c.pages.(*source); ok {
		return src.store(ctx, left, pw)
	}
	return c.pages.each(ctx, 1, left, pw.Write)
}

// Keep has pw reuse the pages in same from its base image, and returns the remaining ranges of all,
// which must be written.
func Keep(pw *image.PageWriter, all, same []kernel.Range) []kernel.Range {
	if len(same) == 0 {
		return all
	}
	same = kernel.Joined(same)
	var again []kernel.Range
	for _, s := range pw.Keep(spans(same)) {
		again = append(again, kernel.Range{Start: s.Start, End: s.End})
	}
	return kernel.Subtract(all, kernel.Subtract(same, again))
}
