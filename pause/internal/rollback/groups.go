package rollback

import (
	"context"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process"
)

// groups puts the processes back into their process groups, group leaders first.
func (rb *Rollback) groups(ctx context.Context) {
	pass := func(fn func(j *processRollback, st *procfs.Status) error) {
		for _, j := range rb.jobs {
			if rb.lost.has(j.c.Rank) {
				continue
			}
			st, err := procfs.ReadStatus(j.p.PID)
			if err == nil {
				err = fn(j, st)
			}
			if err != nil {
				rb.lost.add(j.c.Rank, fmt.Errorf("process group: %w", err))
			}
		}
	}
	pass(func(j *processRollback, st *procfs.Status) error {
		im := &j.c.Image
		if im.PGID == im.PID && st.InnerGroup() != im.PGID {
			return j.p.Frozen.Inject(ctx, unix.SYS_SETPGID, 0, 0)
		}
		return nil
	})
	pass(func(j *processRollback, st *procfs.Status) error {
		if st.InnerGroup() == j.c.Image.PGID || j.c.Image.PGID == 0 {
			return nil
		}
		return j.p.Frozen.Inject(ctx, unix.SYS_SETPGID, 0, uint64(j.c.Image.PGID))
	})
}

// foreground restores the foreground process group of each session's terminal. The groups are already restored.
func (rb *Rollback) foreground(ctx context.Context) {
	for _, j := range rb.jobs {
		if im := &j.c.Image; im.Terminal == 0 || im.SID != im.PID || rb.lost.has(j.c.Rank) {
			continue
		}
		if err := foregroundOf(ctx, image.Front(rb.snap.Shared.Descriptions, j.c.Image.Terminal), j, rb.jobs); err != nil {
			rb.lost.add(j.c.Rank, fmt.Errorf("process %d: foreground of its terminal: %w", j.c.Image.PID, err))
		}
	}
}

// foregroundOf makes group the foreground group of the terminal of lead's session.
func foregroundOf(ctx context.Context, group int, lead *processRollback, jobs []*processRollback) error {
	stat, err := procfs.ReadStat(lead.p.PID)
	if err != nil {
		return err
	}
	now := 0
	for _, j := range jobs {
		if st, err := procfs.ReadStat(j.p.PID); err == nil && st.PGrp == stat.TTYGroup {
			now = j.c.Image.PGID
		}
	}
	if now == group {
		return nil
	}
	return process.SetForeground(ctx, lead.p.Frozen, group)
}
