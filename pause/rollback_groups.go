package pause

import (
	"context"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/proc"
)

// groups puts the processes back into their process groups, group leaders first.
func (rb *podRollback) groups(ctx context.Context) {
	pass := func(fn func(j *processRollback, st *proc.Status) error) {
		for _, j := range rb.jobs {
			if rb.lost.has(j.c.rank) {
				continue
			}
			st, err := proc.ReadStatus(j.p.PID)
			if err == nil {
				err = fn(j, st)
			}
			if err != nil {
				rb.lost.add(j.c.rank, fmt.Errorf("process group: %w", err))
			}
		}
	}
	pass(func(j *processRollback, st *proc.Status) error {
		im := &j.c.image
		if im.PGID == im.PID && st.InnerGroup() != im.PGID {
			return setGroup(ctx, j, 0)
		}
		return nil
	})
	pass(func(j *processRollback, st *proc.Status) error {
		if st.InnerGroup() == j.c.image.PGID || j.c.image.PGID == 0 {
			return nil
		}
		return setGroup(ctx, j, j.c.image.PGID)
	})
}

// setGroup has a process change its group; 0 creates a new group that it leads.
func setGroup(ctx context.Context, j *processRollback, group int) error {
	b := j.p.Frozen.Batch(j.p.Frozen.Leader())
	b.Call(unix.SYS_SETPGID, 0, uint64(group))
	return b.Run(ctx)
}
