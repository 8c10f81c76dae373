package object

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
)

// Access gives access to an object's contents: a descriptor of ours, or mappings of frozen processes.
type Access struct {
	fd      int // -1: by the mappings
	segs    []segment
	release func() // may be nil
}

// Close ends the access.
func (a *Access) Close() {
	if a.fd >= 0 {
		_ = unix.Close(a.fd) // nothing is buffered
	}
	if a.release != nil {
		a.release()
	}
}

// data returns the offsets that hold data, in whole pages, ascending.
func (a *Access) data(ctx context.Context, size int64) ([]kernel.Range, error) {
	var runs []kernel.Range
	if a.fd < 0 {
		for i := range a.segs {
			r, err := a.segs[i].present(ctx)
			if err != nil {
				return nil, err
			}
			runs = append(runs, r...)
		}
		return kernel.Joined(runs), nil
	}
	err := filesys.EachExtent(a.fd, 0, size, func(start, end int64) error {
		runs = append(runs, kernel.Range{
			Start: uint64(start) &^ (image.PageSize - 1), End: (uint64(end) + image.PageSize - 1) &^ (image.PageSize - 1),
		})
		return nil
	})
	return kernel.Joined(runs), err
}

// read fills dst with the contents of r; bytes beyond the end of a file read as zero.
func (a *Access) read(r kernel.Range, dst []byte) error {
	if a.fd >= 0 {
		for len(dst) > 0 {
			n, err := unix.Pread(a.fd, dst, int64(r.Start))
			if err != nil {
				return fmt.Errorf("read: %w", err)
			}
			if n == 0 {
				clear(dst)
				return nil
			}
			dst, r.Start = dst[n:], r.Start+uint64(n)
		}
		return nil
	}
	return a.walk(r, func(s *segment, addr uint64, at, n int) error {
		if s.prot&unix.PROT_READ == 0 {
			return s.f.ReadForce(addr, dst[at:at+n])
		}
		return s.f.ReadMem(addr, dst[at:at+n])
	}, false)
}

// walk calls fn for the parts of r in the segments; each byte once.
func (a *Access) walk(r kernel.Range, fn func(s *segment, addr uint64, at, n int) error, write bool) error {
	begin := r.Start
	for r.Start < r.End {
		i := slices.IndexFunc(a.segs, func(s segment) bool { return s.off.Contains(r.Start) && (!write || s.prot&unix.PROT_WRITE != 0) })
		if i < 0 {
			if write {
				return fmt.Errorf("offset %x is not mapped for writing", r.Start)
			}
			return fmt.Errorf("offset %x is not mapped", r.Start)
		}
		found := &a.segs[i]
		n := min(r.End, found.off.End) - r.Start
		if err := fn(found, found.addr+r.Start-found.off.Start, int(r.Start-begin), int(n)); err != nil {
			return err
		}
		r.Start += n
	}
	return nil
}
