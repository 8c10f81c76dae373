package migrate

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/anonmem"
)

// takesOver reports whether the processes come from Config.Standby. One that is of no use is killed: it has
// their numbers.
func (b *builder) takesOver(ctx context.Context) (bool, error) {
	s := b.cfg.Standby
	if s != nil && b.vdso == nil && s.Fits(b.m) {
		if _, lack := s.Bytes(); lack == 0 && s.version == anonmem.OfEpoch(b.m.Epoch) {
			return true, nil
		}
	}
	switch {
	case b.cfg.Hollow:
		return false, fmt.Errorf("%w: the memory that was sent ahead is not that of the image", image.ErrMismatch)
	case s != nil:
		return false, s.Kill(ctx)
	}
	return false, nil
}

// takeOver is buildProcesses with a standby: what is left is everything but the bulk.
func (b *builder) takeOver(ctx context.Context, s *Standby) error {
	defer b.timed("layout", time.Now())
	from := s.b.out
	b.out.tracers, b.out.procs, from.over = from.tracers, from.procs, true
	b.out.Notes = append(b.out.Notes, from.Notes...)
	return b.each(ctx, func(ctx context.Context, p *rebuilt) (err error) {
		p.img = b.m.Process(p.img.PID)
		if p.pages, err = b.r.Process(p.img.PID); err != nil {
			return err
		}
		if s.held[p.img.PID] == nil {
			err = b.layout(ctx, p)
		} else if err = os.WriteFile(procfs.Path(p.f.PID, "oom_score_adj"), s.score, 0); err == nil {
			err = process.LayoutRest(ctx, p.f, p.img, b.backing(ctx), anonmem.Is)
		}
		if err != nil {
			return err
		}
		_, err = b.fill(ctx, p, anonmem.Ranges(p.img.Maps))
		return err
	})
}
