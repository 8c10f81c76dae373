package rollback

import (
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/proctree"
)

// groups puts the processes back into their process groups.
func (rb *Rollback) groups(ctx context.Context) {
	var members []*proctree.Member
	for _, j := range rb.jobs {
		if !rb.lost.has(j.c.Rank) {
			members = append(members, &proctree.Member{Frozen: j.p.Frozen, PID: j.c.Image.PID, Group: j.c.Image.PGID})
		}
	}
	taken, err := proctree.Regroup(ctx, members)
	for _, m := range taken {
		err = errors.Join(err, fmt.Errorf("process %d: another process has the id of its group %d", m.PID, m.Group))
	}
	if err != nil {
		rb.lost.all(rb.snap, fmt.Errorf("process groups: %w", err))
	}
}

// checkGroups finds processes that could not get back into their group.
func (rb *Rollback) checkGroups() {
	now := map[int]int{}
	for _, c := range rb.snap.Procs {
		if st, err := procfs.ReadStatus(c.PID); err == nil {
			now[c.Image.PID] = st.InnerGroup()
		}
	}
	m := rb.snap.Manifest()
	for _, p := range proctree.Stranded(proctree.Of(m.Processes), now) {
		rank, _ := m.RankOf(p.PID)
		rb.lost.add(rank, fmt.Errorf("process %d could not return to process group %d, whose founder has exited", p.PID, p.Group))
	}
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
