package migrate

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/placement"
)

// layout turns the skeleton into its program with the old mappings, still without
// contents.
func (b *builder) layout(ctx context.Context, p *rebuilt) error {
	defer b.timed("layout", time.Now())
	inside, err := b.asSeenInside(p.img)
	if err != nil {
		return err
	}
	p = &rebuilt{img: inside, f: p.f}
	path, err := b.executable(ctx, p)
	if err != nil {
		return err
	}
	if err := p.f.Exec(ctx, path, []string{p.img.Comm}, nil); err != nil {
		return err
	}
	return process.LayoutAnew(ctx, p.f, p.img, b.backing(ctx))
}

// backing is what the mappings of the processes are made from.
func (b *builder) backing(ctx context.Context) process.Backing {
	return process.Backing{
		VDSO: b.vdso,
		File: func(*image.MappedFile) error { return nil }, // compared before anything began
		Object: func(id int) (int, *int, error) {
			if s := b.m.SysV.SegmentOf(id); s != nil {
				return -1, &s.ID, nil
			}
			return b.objects.file(id).FD(), nil, nil
		},
		Borrow: func(ids []int, use func() error) error { return b.objects.borrow(ctx, ids, use) },
	}
}

// executable returns the path by which the process executes its program. A program file that had been
// deleted comes from the image.
func (b *builder) executable(ctx context.Context, p *rebuilt) (string, error) {
	id := p.img.ExeObject
	if id == 0 {
		return p.img.Exe.Path, nil
	}
	b.late.Lock()
	defer b.late.Unlock()
	if err := b.reopenReadOnly(ctx, id); err != nil {
		return "", err
	}
	ours, err := b.objects.dup(ctx, id)
	if err != nil {
		return "", err
	}
	defer unix.Close(ours)
	theirs, err := p.f.Receive(ctx, []int{ours})
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("/proc/self/fd/%d", theirs[0]), nil
}

// reopenReadOnly prepares object id for execve(2), which refuses a file that is open for writing.
func (b *builder) reopenReadOnly(ctx context.Context, id int) error {
	if b.readOnly[id] {
		return nil
	}
	fd, err := b.objects.reopen(ctx, id, unix.O_RDONLY|unix.O_CLOEXEC)
	if err != nil {
		return err
	}
	b.readOnly[id] = true
	return b.objects.put(id, os.NewFile(uintptr(fd), "program"))
}

// fill stores the image's pages in the process, except those in the ascending ranges of held.
func (b *builder) fill(ctx context.Context, p *rebuilt, held []kernel.Range) (stored int64, _ error) {
	want := b.expected.Process(p.img.PID)
	mem, err := process.NewMemory(p.f, want, false)
	if err != nil {
		return 0, err
	}
	if err := mem.Guard(ctx, nil, p.img.Guards); err != nil {
		return 0, err
	}
	data, zeroes := toStore(want, p.pages)
	data, zeroes = kernel.Subtract(data, held), kernel.Subtract(zeroes, held)
	if err := placement.KeepSmall(ctx, p.f, want, kernel.Joined(slices.Concat(data, zeroes)), held); err != nil {
		return 0, err
	}
	store := func(r image.Run, data []byte) error {
		if r.Zero {
			return mem.Zero(r)
		}
		return mem.Write(r.Addr, data)
	}
	stored = kernel.Total(data)
	workers := cmp.Or(b.cfg.Workers, share(stored, b.r.MemoryBytes()))
	if len(held) == 0 {
		err = p.pages.Each(ctx, workers, store) // in the order of the files
	} else {
		err = eachPart(ctx, p.pages, workers, kernel.Subtract([]kernel.Range{{End: arch.UserEnd}}, held), store)
	}
	if err == nil {
		err = writeZeroes(ctx, workers, zeroes, mem.Write)
	}
	if err != nil {
		return 0, fmt.Errorf("store memory: %w", err)
	}
	return stored, nil
}

// rangesOf returns the pages of a page file that have data, and those of zeroes; both ascend.
func rangesOf(pages *image.PageReader) (data, zeroes []kernel.Range) {
	for _, run := range pages.Runs() {
		if r := (kernel.Range{Start: run.Addr, End: run.End()}); run.Zero {
			zeroes = append(zeroes, r)
		} else {
			data = append(data, r)
		}
	}
	return kernel.Joined(data), kernel.Joined(zeroes)
}

// toStore is rangesOf without the zeroes that p can be left to allocate itself.
func toStore(p *image.Process, pages *image.PageReader) (data, zeroes []kernel.Range) {
	data, zeroes = rangesOf(pages)
	return data, placement.Zeroes(p, data, zeroes)
}

// writeZeroes passes zeroes for the ranges to write, from several goroutines.
func writeZeroes(ctx context.Context, workers int, list []kernel.Range, write func(addr uint64, data []byte) error) error {
	const piece = 2 << 20
	zeroes := make([]byte, min(piece, kernel.Total(list)))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(workers)
	for _, r := range kernel.Pieces(list, piece) {
		g.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return write(r.Start, zeroes[:r.Len()])
		})
	}
	return g.Wait()
}

// share returns the part of image.Workers for some of the bytes that are stored at the same time, so that large and
// small processes end together. With two, one reads while the other stores.
func share(some, all int64) int {
	return max(2, int(math.Ceil(float64(image.Workers())*float64(some)/float64(max(1, some, all)))))
}

// lockMemory locks what was locked, as far as that is permitted.
func (b *builder) lockMemory(ctx context.Context, p *rebuilt) error {
	left, err := process.LockMemory(ctx, p.f, p.img)
	for _, n := range left {
		b.noteAttribute(p.img.PID, n)
	}
	return err
}
