package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
)

// openLate opens those of the descriptors of p that were left out because there
// was no process yet.
func (b *builder) openLate(ctx context.Context, p *rebuilt) error {
	for _, fd := range p.img.FDs {
		d := b.m.Description(fd.Desc)
		if b.descs.Has(fd.Desc) || !fdkind.IsLate(d) {
			continue
		}
		if err := errors.Join(b.openOneLate(ctx, p, fd.Desc, d), b.descs.Trim()); err != nil {
			return fmt.Errorf("descriptor %d: %s: %w", fd.Num, d.Path, err)
		}
	}
	return nil
}

func (b *builder) openOneLate(ctx context.Context, p *rebuilt, id int, d *image.Description) (err error) {
	if d.Kind == image.FDPidfd && d.PID == 0 {
		gone := b.freePID(0)
		if err := p.f.CloneEnded(ctx, image.Zombie{PID: gone}); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, p.f.Reap(ctx, gone)) }()
	}
	if err := b.makeThreadOf(ctx, d); err != nil {
		return err
	}
	if d.Container != 0 && d.Object == 0 {
		return b.openInContainer(id, d)
	}
	for i := range b.m.Descriptions { // programs compare inodes to see whether pidfds are of one process
		if i+1 != id && (d.Ended == 0 || b.m.Descriptions[i].Ended != d.Ended) {
			continue
		}
		if err := b.descs.Make(i + 1); err != nil {
			return err
		}
		if err := b.descs.Reset(i + 1); err != nil {
			return err
		}
	}
	return nil
}

// makeThreadOf makes the thread of the image that a file of /proc belongs to, if any. The other threads
// come after the descriptors.
func (b *builder) makeThreadOf(ctx context.Context, d *image.Description) error {
	pid, tid, ok := threadOf(d)
	if !ok {
		return nil
	}
	for _, p := range b.out.procs {
		if p.img.PID == pid && hasThread(p.img, tid) {
			return process.MakeThread(ctx, p.f, tid)
		}
	}
	return nil
}

// threadOf returns the thread that a file of /proc belongs to.
func threadOf(d *image.Description) (pid, tid int, ok bool) {
	n, _ := fmt.Sscanf(d.Path, "/proc/%d/task/%d", &pid, &tid)
	return pid, tid, n == 2 && d.Kind == image.FDFile && d.Object == 0
}

func hasThread(p *image.Process, tid int) bool {
	return slices.ContainsFunc(p.Threads, func(t image.Thread) bool { return t.TID == tid })
}
