package migrate

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/stream"
)

// descriptors gives the process its descriptors, in place of those of the seed.
func (b *builder) descriptors(ctx context.Context, p *rebuilt) error {
	if err := p.f.CloseOthers(ctx, nil); err != nil {
		return err
	}
	if err := b.openLate(ctx, p, p.img.FDs); err != nil {
		return err
	}
	items := make([]stream.Item, len(p.img.FDs))
	b.late.Lock()
	for i, fd := range p.img.FDs {
		items[i] = stream.Item{FD: fd.Num, CloExec: fd.CloExec, Socket: b.descs.FD(fd.Desc)}
	}
	b.late.Unlock()
	return stream.Install(ctx, p.f, items)
}

// ofProcess reports whether a description is a file of /proc that stands for a
// process.
func ofProcess(d *image.Description) bool {
	rest, ok := strings.CutPrefix(d.Path, "/proc/")
	return ok && d.Kind == image.FDFile && rest != "" && rest[0] >= '0' && rest[0] <= '9'
}

// isLate reports whether a description can only be made once there are processes.
func isLate(d *image.Description) bool { return ofProcess(d) || d.Kind == image.FDPidfd }

// openLate opens those of the descriptors of p that were left out because there
// was no process yet.
func (b *builder) openLate(ctx context.Context, p *rebuilt, list []image.FD) error {
	b.late.Lock()
	defer b.late.Unlock()
	for _, fd := range list {
		d := b.m.Description(fd.Desc)
		if b.descs.FD(fd.Desc) >= 0 || !isLate(d) {
			continue
		}
		if err := b.openOneLate(ctx, p, fd.Desc, d); err != nil {
			return fmt.Errorf("descriptor %d: %s: %w", fd.Num, d.Path, err)
		}
	}
	return nil
}

func (b *builder) openOneLate(ctx context.Context, p *rebuilt, id int, d *image.Description) (err error) {
	if d.Kind == image.FDPidfd && d.PID == 0 {
		gone := b.freePID()
		if err := p.f.CloneEnded(ctx, image.Zombie{PID: gone}); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, p.f.Reap(ctx, gone)) }()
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
