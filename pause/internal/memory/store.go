package memory

import (
	"context"
	"errors"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/kernel"
)

// Shares reports whether the page file of c takes pages from the committed image.
func (c *Copy) Shares() bool { return len(c.shared) > 0 }

// NewBytes returns the size of the pages that the page file of c does not share, without those known to be zero.
func (c *Copy) NewBytes() int64 {
	n := kernel.Total(kernel.Subtract(c.runs, c.shared))
	if c.layout != nil {
		n += c.layout.Size() - kernel.Total(c.laid)
	}
	return n
}

// EachNew hands the pages that the page file of c does not share to fn, one piece at a time.
func (c *Copy) EachNew(ctx context.Context, fn func(data []byte) error) error {
	return c.each(ctx, 1, kernel.Subtract(c.runs, c.shared), func(_ uint64, data []byte) error { return fn(data) })
}

// InFrozen reports whether pages of c are nowhere but in the frozen processes.
func (c *Copy) InFrozen() bool { return c.src != nil && c.src.held }

// Storing is a page file that has the pages which were read in place, and lacks the others.
type Storing struct {
	c    *Copy
	pw   *image.PageWriter
	left []kernel.Range
}

// BeginStore writes the pages that are only in place to pw, which it owns from then on. With unchanged, all pages
// are as in the base of pw. After an error pw is closed.
//
// Expected errors: those of pw and of reading the processes.
func (c *Copy) BeginStore(ctx context.Context, pw *image.PageWriter, unchanged bool) (*Storing, error) {
	shared := c.shared
	if unchanged {
		shared = kernel.Joined(c.runs)
	}
	left := Keep(pw, c.runs, shared)
	meter.From(ctx).Grow(kernel.Total(kernel.Intersect(left, shared))) // a file cannot be linked
	if c.layout != nil && pw.Adopt(c.layout) {
		left = kernel.Subtract(left, c.laid)
	}
	if c.src != nil && !c.src.held { // a replica may follow the file, so it grows in order
		if err := pw.WriteLayout(ctx); err != nil {
			return nil, errors.Join(err, pw.Close())
		}
	}
	if c.src != nil {
		inPlace := c.unbuffered(left)
		if err := c.src.store(ctx, inPlace, pw); err != nil {
			return nil, errors.Join(err, pw.Close())
		}
		left = kernel.Subtract(left, inPlace)
	}
	return &Storing{c, pw, left}, nil
}

// Finish writes the rest, which needs nothing from the processes, and closes the file.
//
// Expected errors: ErrBase; those of image.PageWriter.
func (s *Storing) Finish(ctx context.Context) (err error) {
	defer func() { err = errors.Join(err, s.pw.Close()) }()
	if err := s.pw.WriteLayout(ctx); err != nil {
		return err
	}
	if m := s.c.ram; m != nil {
		if err := m.each(ctx, 1, s.left, s.pw.Write); err != nil {
			return err
		}
	}
	rest := s.c.unbuffered(s.left)
	if len(rest) == 0 {
		return nil
	}
	return s.c.readBase(ctx, rest, func(addr uint64, data []byte) error {
		return errors.Join(s.pw.Write(addr, data), s.pw.Settle())
	})
}

// Keep has pw reuse the pages in same from its base image, and returns the remaining ranges of all,
// which must be written.
func Keep(pw *image.PageWriter, all, same []kernel.Range) []kernel.Range {
	if len(same) == 0 {
		return all
	}
	same = kernel.Joined(same)
	return kernel.Subtract(all, kernel.Subtract(same, rangesOfSpans(pw.Keep(spans(same)))))
}
