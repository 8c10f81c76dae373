package migrate

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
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
	return process.LayoutAnew(ctx, p.f, p.img, b.backing())
}

// backing is what the mappings of the processes are made from.
func (b *builder) backing() process.Backing {
	return process.Backing{
		VDSO: b.vdso,
		File: func(*image.MappedFile) error { return nil }, // compared before anything began
		Object: func(id int) (int, *int, error) {
			if s := b.segment(id); s != nil {
				return -1, &s.ID, nil
			}
			return int(b.objects[id-1].Fd()), nil, nil
		},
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
	if err := b.reopenReadOnly(id); err != nil {
		return "", err
	}
	theirs, err := p.f.Receive(ctx, []int{int(b.objects[id-1].Fd())})
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("/proc/self/fd/%d", theirs[0]), nil
}

// reopenReadOnly prepares object id for execve(2), which refuses a file that is open for writing.
func (b *builder) reopenReadOnly(id int) error {
	if b.readOnly[id] {
		return nil
	}
	old := b.objects[id-1]
	f, err := os.Open(fmt.Sprintf("/proc/self/fd/%d", old.Fd()))
	if err != nil {
		return err
	}
	b.objects[id-1], b.readOnly[id] = f, true
	return old.Close()
}

// fill stores the image's pages in the process, with several goroutines.
func (b *builder) fill(ctx context.Context, p *rebuilt) error {
	mem, err := process.NewMemory(p.f, p.img, false)
	if err != nil {
		return err
	}
	if err := mem.Guard(ctx, nil, p.img.Guards); err != nil {
		return fmt.Errorf("process %d: %w", p.img.PID, err)
	}
	var bytes atomic.Int64
	err = p.pages.Each(ctx, b.cfg.Workers, func(r image.Run, data []byte) error {
		if r.Zero {
			return mem.Zero(r)
		}
		bytes.Add(int64(len(data)))
		return mem.Write(r.Addr, data)
	})
	b.mu.Lock()
	b.out.Bytes += bytes.Load()
	b.mu.Unlock()
	if err != nil {
		return fmt.Errorf("process %d: store memory: %w", p.img.PID, err)
	}
	return nil
}

// lockMemory locks what was locked, as far as that is permitted.
func (b *builder) lockMemory(ctx context.Context, p *rebuilt) error {
	left, err := process.LockMemory(ctx, p.f, p.img)
	for _, n := range left {
		b.noteAttribute(p.img.PID, n)
	}
	return err
}
