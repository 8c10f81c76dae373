package pause

import (
	"context"
	"fmt"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/process"
)

// foreground restores the foreground process group of each session's terminal. The groups are already restored.
func foreground(ctx context.Context, snap *snapshot, jobs []*processRollback, lost *losses) {
	for _, j := range jobs {
		if im := &j.c.image; im.Terminal == 0 || im.SID != im.PID || lost.has(j.c.rank) {
			continue
		}
		if err := foregroundOf(ctx, image.Front(snap.descs, j.c.image.Terminal), j, jobs); err != nil {
			lost.add(j.c.rank, fmt.Errorf("process %d: foreground of its terminal: %w", j.c.image.PID, err))
		}
	}
}

// foregroundOf makes group the foreground group of the terminal of lead's session.
func foregroundOf(ctx context.Context, group int, lead *processRollback, jobs []*processRollback) error {
	stat, err := proc.ReadStat(lead.p.PID)
	if err != nil {
		return err
	}
	now := 0
	for _, j := range jobs {
		if st, err := proc.ReadStat(j.p.PID); err == nil && st.PGrp == stat.TTYGroup {
			now = j.c.image.PGID
		}
	}
	if now == group {
		return nil
	}
	return process.SetForeground(ctx, lead.p.Frozen, group)
}
