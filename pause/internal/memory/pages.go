package memory

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/proc"
)

const (
	pageSize = arch.PageSize
	hugeSize = 2 << 20

	// unitSize is how much one worker copies at a time: a few requests at the kernel's limit of 1024
	// ranges, and small enough to balance four workers.
	unitSize = 4 << 20
)

// pages is the memory of one process at an epoch: in RAM, or in a page file.
type pages interface {
	// ranges returns the pages that are kept, ascending, not overlapping.
	ranges() []kernel.Range
	// each hands the kept pages to fn, in pieces, from several goroutines. data is valid until fn
	// returns. If within, an ascending list, is given, pages outside it may be left out.
	each(ctx context.Context, workers int, within []kernel.Range, fn func(addr uint64, data []byte) error) error
	// from says which scan found the pages.
	from() taken
}

// taken records in which scan and from which process memory was captured, to find what has changed since.
type taken struct {
	scan int // number of the scan; 0 when that is not known
	of   *space
}

func (t taken) from() taken { return t }

// ramCopy is a copy in RAM.
type ramCopy struct {
	taken
	runs []kernel.Range
	offs []int // of each range in buf
	size int
	buf  *buffer
}

// newRAMCopy lays the ranges one after the other into buf.
func newRAMCopy(runs []kernel.Range, buf *buffer) *ramCopy {
	m := &ramCopy{runs: runs, offs: make([]int, len(runs)), buf: buf}
	for i, r := range runs {
		m.offs[i] = m.size
		m.size += int(r.Len())
	}
	return m
}

func (m *ramCopy) ranges() []kernel.Range { return m.runs }

// view returns the kept bytes of r, which must lie within one range.
func (m *ramCopy) view(r kernel.Range) []byte {
	i := sort.Search(len(m.runs), func(i int) bool { return m.runs[i].End > r.Start })
	at := m.offs[i] + int(r.Start-m.runs[i].Start)
	return m.buf.mem[at : at+int(r.Len()) : at+int(r.Len())]
}

func (m *ramCopy) each(ctx context.Context, workers int, within []kernel.Range, fn func(addr uint64, data []byte) error) error {
	runs := m.runs
	if within != nil {
		runs = kernel.Intersect(runs, within)
	}
	pieces := kernel.Pieces(runs, unitSize)
	return spread(ctx, workers, len(pieces), func(i int) error {
		return fn(pieces[i].Start, m.view(pieces[i]))
	})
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

// stored is the memory of a process in a page file.
type stored struct {
	taken // unknown for a rebuilt process
	r     *image.PageReader
	list  []kernel.Range
}

func newStored(r *image.PageReader) *stored {
	s := &stored{r: r}
	for _, run := range r.Runs() {
		s.list = append(s.list, rangeOfRun(run))
	}
	s.list = kernel.Joined(s.list)
	return s
}

func rangeOfRun(r image.Run) kernel.Range { return kernel.Range{Start: r.Addr, End: r.End()} }

func (s *stored) ranges() []kernel.Range { return s.list }

func (s *stored) each(ctx context.Context, workers int, within []kernel.Range, fn func(addr uint64, data []byte) error) error {
	runs := s.r.Runs()
	if within != nil {
		runs = s.r.Within(spans(within))
	}
	zeroes := sync.OnceValue(func() []byte { return make([]byte, image.MaxRunBytes) }) // few small objects need them
	return s.r.EachOf(ctx, workers, runs, func(r image.Run, data []byte) error {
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

// copyIn reads the pages of wanted that m covers from the process, with several workers. forced lists
// the pages that copyForced has to read.
func copyIn(ctx context.Context, f *proc.Frozen, m *ramCopy, wanted, forced []kernel.Range, workers int) error {
	wanted = kernel.Intersect(m.runs, wanted)
	if err := copyUnits(ctx, m, kernel.Subtract(wanted, forced), workers, f.ReadMemV); err != nil {
		return err
	}
	return copyForced(ctx, f, m, kernel.Intersect(wanted, forced), workers)
}

// copyForced reads ranges of the process into m through /proc/PID/mem. It is for memory that the
// process itself may not read or that it shares with a fork. process_vm_readv(2) is faster, but it pins
// pages, and before the kernel pins a page that forks share it makes a private copy, which stays
// (measured on 6.18: as much memory again for each process).
func copyForced(ctx context.Context, f *proc.Frozen, m *ramCopy, ranges []kernel.Range, workers int) error {
	if len(ranges) == 0 {
		return nil
	}
	if err := f.OpenMem(); err != nil {
		return err
	}
	return copyUnits(ctx, m, ranges, workers, func(local [][]byte, remote []kernel.Range) error {
		for k, r := range remote {
			if err := f.ReadForce(r.Start, local[k]); err != nil {
				return err
			}
		}
		return nil
	})
}

// copyUnits has workers read the ranges piece by piece into their places in m.
func copyUnits(ctx context.Context, m *ramCopy, ranges []kernel.Range, workers int, read func([][]byte, []kernel.Range) error) error {
	units := cut(ranges, unitSize)
	return spread(ctx, workers, len(units), func(i int) error {
		local := make([][]byte, len(units[i]))
		for k, r := range units[i] {
			local[k] = m.view(r)
		}
		return read(local, units[i])
	})
}

// reuse lays the ranges into the buffer of an older copy, so that the pages of the older copy stay in
// place. It returns nil when the buffer is too small or the copy would be cut into too many pieces. The
// older copy is not to be used afterwards.
func reuse(runs []kernel.Range, old *ramCopy) *ramCopy {
	m := &ramCopy{buf: old.buf, size: int(kernel.Total(runs))}
	if m.size > len(old.buf.mem) {
		return nil
	}
	kept := kernel.Intersect(runs, old.runs)
	fresh := kernel.Subtract(runs, old.runs)
	if len(kept)+len(fresh) > 4*len(runs)+256 {
		return nil
	}
	type place struct {
		kernel.Range
		off int
	}
	var list []place
	var used []kernel.Range // of the buffer
	j := 0
	for _, r := range kept {
		for old.runs[j].End <= r.Start {
			j++
		}
		off := old.offs[j] + int(r.Start-old.runs[j].Start)
		list = append(list, place{r, off})
		used = append(used, kernel.Range{Start: uint64(off), End: uint64(off) + r.Len()})
	}
	room := kernel.Subtract([]kernel.Range{{Start: 0, End: uint64(len(old.buf.mem))}}, kernel.Joined(used))
	for _, r := range fresh {
		for r.Start < r.End {
			n := min(r.Len(), room[0].Len())
			list = append(list, place{kernel.Range{Start: r.Start, End: r.Start + n}, int(room[0].Start)})
			r.Start += n
			if room[0].Start += n; room[0].Len() == 0 {
				room = room[1:]
			}
		}
	}
	slices.SortFunc(list, func(a, b place) int { return cmp.Compare(a.Start, b.Start) })
	for _, p := range list {
		m.runs, m.offs = append(m.runs, p.Range), append(m.offs, p.off)
	}
	return m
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

// imageRanges converts list to the range type of images.
func imageRanges(list []kernel.Range) []image.Range {
	var out []image.Range
	for _, r := range list {
		out = append(out, image.Range(r))
	}
	return out
}

// buffer is anonymous memory in our process, in huge pages where the kernel provides them, prefaulted
// before use.
type buffer struct {
	mem   []byte
	of    *ramCopy // older copy that it holds; nil for none
	wiped bool     // its memory was given back, and it is not used again
}

// newBuffer maps size bytes or more, which take no memory before they are written.
func newBuffer(size int) (*buffer, error) {
	unit := hugeSize
	if size < hugeSize { // may be one of many small files
		unit = pageSize
	}
	size = max(unit, (size+unit-1)&^(unit-1))
	mem, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_NORESERVE)
	if err != nil {
		return nil, fmt.Errorf("map %d bytes: %w", size, err)
	}
	_ = unix.Madvise(mem, unix.MADV_HUGEPAGE) // a kernel without huge pages is only slower
	return &buffer{mem: mem}, nil
}

// populate makes the kernel provide the pages of mem, with several workers.
func populate(ctx context.Context, mem []byte) error {
	if !kernel.PopulateWrite.Available() {
		return nil // they come when they are copied to
	}
	const piece = 16 << 20
	return spread(ctx, image.Workers(), (len(mem)+piece-1)/piece, func(i int) error {
		part := mem[i*piece : min(len(mem), (i+1)*piece)]
		if err := unix.Madvise(part, unix.MADV_POPULATE_WRITE); err != nil {
			return fmt.Errorf("touch memory: %w", err)
		}
		return nil
	})
}

func (b *buffer) release() {
	if b != nil && b.mem != nil {
		_ = unix.Munmap(b.mem) // cannot fail for a mapping of ours
		b.mem = nil
	}
}
