package memory

import (
	"context"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

const (
	pageSize = arch.PageSize
	hugeSize = 2 << 20

	// unitSize is how much one worker copies at a time: a few requests at the kernel's limit of 1024
	// ranges, and small enough to balance four workers.
	unitSize = 4 << 20
)

// taken records in which scan and from which process memory was captured, to find what has changed since.
type taken struct {
	scan int // number of the scan; 0 when that is not known
	of   *space
	sums *pageSums // of that scan; may be nil
}

// listWritten returns the pages that may differ between what was taken and the last scan; ok is false when that is not known.
func (t taken) listWritten() (list []kernel.Range, ok bool) {
	list, ok = t.of.tracker.since(t.scan)
	return kernel.Joined(append(list, t.sums.listMisread()...)), ok
}

// spread runs fn for 0..n-1 on up to workers goroutines, until the first error.
func spread(ctx context.Context, workers, n int, fn func(i int) error) error {
	workers = min(workers, n)
	var next atomic.Int64
	g, ctx := errgroup.WithContext(ctx)
	for range workers {
		g.Go(func() error {
			for {
				i := int(next.Add(1)) - 1
				if i >= n {
					return nil
				}
				if ctx.Err() != nil {
					return context.Cause(ctx)
				}
				if err := fn(i); err != nil {
					return err
				}
			}
		})
	}
	return g.Wait()
}

func rangeOfRun(r image.Run) kernel.Range { return kernel.Range{Start: r.Addr, End: r.End()} }

// readFile passes the pages of a page file that lie in the ascending ranges to fn. Of a compressed file it may pass others too.
func readFile(ctx context.Context, file *image.PageReader, workers int, within []kernel.Range, fn func(addr uint64, data []byte) error) error {
	zeroes := sync.OnceValue(func() []byte { return make([]byte, image.MaxRunBytes) }) // few small objects need them
	return file.EachOf(ctx, workers, file.Within(spans(within)), func(r image.Run, data []byte) error {
		if data != nil {
			return fn(r.Addr, data)
		}
		zero := zeroes()
		for at := r.Addr; at < r.End(); at += uint64(len(zero)) {
			if err := fn(at, zero[:min(uint64(len(zero)), r.End()-at)]); err != nil {
				return err
			}
		}
		return nil
	})
}

// cut groups ranges into units of about size bytes each.
func cut(ranges []kernel.Range, size uint64) [][]kernel.Range {
	var units [][]kernel.Range
	var unit []kernel.Range
	room := size
	for _, r := range ranges {
		for r.Start < r.End {
			piece := kernel.Range{Start: r.Start, End: min(r.End, r.Start+room)}
			unit = append(unit, piece)
			r.Start = piece.End
			if room -= piece.Len(); room == 0 || len(unit) == 1024 {
				units, unit, room = append(units, unit), nil, size
			}
		}
	}
	if len(unit) > 0 {
		units = append(units, unit)
	}
	return units
}

func spans(list []kernel.Range) []image.Span {
	out := make([]image.Span, len(list))
	for i, r := range list {
		out[i] = image.Span(r)
	}
	return out
}

func rangesOfSpans(list []image.Span) []kernel.Range {
	out := make([]kernel.Range, len(list))
	for i, s := range list {
		out[i] = kernel.Range(s)
	}
	return out
}

// imageRanges converts list to the range type of images.
func imageRanges(list []kernel.Range) []image.Range {
	var out []image.Range
	for _, r := range list {
		out = append(out, image.Range(r))
	}
	return out
}
