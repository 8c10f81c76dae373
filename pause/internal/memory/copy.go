package memory

import (
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/timing"
)

// Copy is the memory of one process or shared object at an epoch.
type Copy struct {
	taken
	pool   *Pool
	number int            // names its page file: the pid in the pod, or the number of the object
	runs   []kernel.Range // all its pages

	// Where the pages are. A page is read from the first of these that has it.
	ram  *ramCopy          // may be nil
	file *image.PageReader // nil until it is settled
	src  *source           // may be nil
	base *image.PageReader // the committed epoch's file, which has the pages of shared; may be nil

	// How its page file is made.
	shared []kernel.Range // is taken from base
	layout *image.Layout  // may be nil
	laid   []kernel.Range // the pages of layout

	epoch, since job.Epoch      // its own, and that of base
	same         []kernel.Range // is as it was at since

	copied   int64 // bytes that the stall has copied
	required bool  // it could not have stayed in place

	// The rest is for processes.
	im      *image.Process
	threads int
	times   timing.Parts // parts of the capture, in ms
	// unkept is private memory that the program has excluded from checkpoints.
	unkept []kernel.Range

	bulk *Bulk // of a still epoch, whose pages lack it

	forkShared bool // it may share pages with its parent or a child

	apart      []kernel.Range // private memory that a fork does not copy
	sharedMaps []kernel.Range // shared mappings
	unforkable string         // why the fork that was wanted was not made
	unforked   *signal        // a fork was made, and has ended; nil if there was none
}

// ErrBase means that unchanged pages could neither be shared with the committed image nor be read from it.
var ErrBase = errors.New("the previous checkpoint cannot be read")

// FromImage returns the copy that a page file holds; nil gives one without pages.
func FromImage(r *image.PageReader) *Copy {
	c := &Copy{file: r}
	if r != nil {
		for _, run := range r.Runs() {
			c.runs = append(c.runs, rangeOfRun(run))
		}
	}
	c.runs = kernel.Joined(c.runs)
	return c
}

func (c *Copy) owner() owner {
	if c.of != nil {
		return owner{of: c.of}
	}
	return owner{number: c.number}
}

// Ranges returns the pages that are kept, ascending, not overlapping.
func (c *Copy) Ranges() []kernel.Range { return c.runs }

// Bytes is the size of all kept pages.
func (c *Copy) Bytes() int64 { return kernel.Total(c.runs) }

// Each hands all kept pages to fn, in pieces, from several goroutines. data is valid until fn returns.
func (c *Copy) Each(ctx context.Context, workers int, fn func(addr uint64, data []byte) error) error {
	return c.each(ctx, workers, c.runs, fn)
}

// each is Each for the pages in the ascending ranges. It may pass others too.
func (c *Copy) each(ctx context.Context, workers int, within []kernel.Range, fn func(addr uint64, data []byte) error) error {
	if c.ram != nil {
		if err := c.ram.each(ctx, workers, within, fn); err != nil {
			return err
		}
	}
	switch rest := c.unbuffered(within); {
	case len(rest) == 0:
		return nil
	case c.file != nil:
		return readFile(ctx, c.file, workers, rest, fn)
	case c.src != nil:
		return c.src.each(ctx, rest, fn)
	default:
		return c.readBase(ctx, rest, fn)
	}
}

// unbuffered returns the pages of c in the ascending ranges that its buffer does not have.
func (c *Copy) unbuffered(within []kernel.Range) []kernel.Range {
	within = kernel.Intersect(c.runs, within)
	if c.ram == nil {
		return within
	}
	return kernel.Subtract(within, c.ram.runs)
}

// readBase passes unchanged pages to fn, one piece at a time, from the image of the committed epoch.
func (c *Copy) readBase(ctx context.Context, list []kernel.Range, fn func(addr uint64, data []byte) error) error {
	if c.base == nil || len(kernel.Subtract(list, c.shared)) > 0 {
		return errPassed
	}
	var refused error
	err := readFile(ctx, c.base, 1, list, func(addr uint64, data []byte) error {
		refused = fn(addr, data)
		return refused
	})
	if err != nil && refused == nil && ctx.Err() == nil {
		return fmt.Errorf("%w: %w", ErrBase, err)
	}
	return err
}

// giveBuffer gives the buffer of c, if it has one, to the next epoch.
func (c *Copy) giveBuffer() {
	if c.ram != nil {
		c.pool.giveSpare(c.owner(), c.ram)
		c.ram, c.layout = nil, nil
	}
}

// Settle makes file, which was written from c, the place of its pages. The buffer stays only if it has all of them,
// for a rollback.
func (c *Copy) Settle(file *image.PageReader) {
	if c.src != nil {
		c.src.free()
	}
	if c.ram != nil && (c.ram.of != c || c.pool.Options.Backing == backingDisk) {
		c.giveBuffer()
	}
	if c.of != nil && c.base != nil {
		c.of.tracker.rewrites = c.of.tracker.idle() && file.ChangedShare(c.base) > nearlyAll
	}
	c.file, c.base, c.shared, c.layout, c.laid, c.im = file, nil, nil, nil, nil, nil
}

// Unwritten returns the pages that both copies of a process' memory have and that were not written in between.
// Pages written after the later copy may be left out too, because the tracker answers up to its last scan.
func (c *Copy) Unwritten(before *Copy) []kernel.Range {
	if before.of != c.of || c.scan == 0 {
		return nil
	}
	written, known := before.listWritten()
	if !known {
		return nil
	}
	return kernel.Subtract(kernel.Intersect(c.runs, before.runs), written)
}
