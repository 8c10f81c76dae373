package migrate

import (
	"context"
	"fmt"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
)

// control gives the session that p has just started its controlling terminal, before other members are
// forked: they can only inherit it from their parents.
func (b *builder) control(ctx context.Context, p *rebuilt) error {
	if p.img.Terminal == 0 {
		return nil
	}
	b.late.Lock()
	defer b.late.Unlock()
	fd := b.descs.Controlling(p.img.Terminal)
	if fd < 0 {
		return fmt.Errorf("%w: nobody has it open", image.ErrCorrupt)
	}
	if err := process.Control(ctx, p.f, fd); err != nil {
		return err
	}
	return b.descs.OpenControl(ctx, p.f, p.img.Terminal)
}

// terminals detaches the processes that had no controlling terminal from their session's terminal, and
// restores the foreground group of each terminal.
func (k *family) terminals(ctx context.Context) error {
	for _, p := range k.out {
		lead := k.byPID[p.img.SID]
		if p.img.Terminal != 0 || lead == nil || lead.img.Terminal == 0 {
			continue
		}
		if err := process.LeaveControl(ctx, p.f); err != nil {
			return fmt.Errorf("process %d: leave its terminal: %w", p.img.PID, err)
		}
	}
	for _, p := range k.out {
		if p.img.Terminal == 0 || p.img.SID != p.img.PID {
			continue
		}
		if err := process.SetForeground(ctx, p.f, image.Front(k.b.m.Descriptions, p.img.Terminal), k.spare); err != nil {
			return fmt.Errorf("process %d: foreground of its terminal: %w", p.img.PID, err)
		}
	}
	return nil
}
