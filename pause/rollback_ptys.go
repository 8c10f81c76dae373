package pause

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/process"
)

// samePty reports whether the live end l can be reset to the state want.
func samePty(want *image.Description, l *description) bool {
	o := l.holders[0]
	return want.Pty.Master == o.master && want.Pty.HungUp == o.hungUp && want.Pty.Control == (o.stat.Rdev == unix.Mkdev(5, 0))
}

// splitPtys marks for recreation the ends of pseudo-terminals whose master is not the epoch's. A
// surviving master can open new ends.
func (pl *filePlan) splitPtys() {
	masters := map[uint64]fileKey{}
	for i := range pl.descs {
		if d := &pl.descs[i]; d.live != nil && d.want.Pty != nil && d.want.Pty.Master {
			masters[d.want.Pty.ID] = d.live.holders[0].terminal
		}
	}
	for i := range pl.descs {
		d := &pl.descs[i]
		if d.live != nil && d.want.Pty != nil && !d.want.Pty.HungUp && d.live.holders[0].terminal != masters[d.want.Pty.ID] {
			d.live = nil
		}
	}
}

// terminalOf returns the live terminal that an ID of the epoch stands for, and whether
// there is one.
func (pl *filePlan) terminalOf(id uint64) (fileKey, bool) {
	for i := range pl.descs {
		if d := &pl.descs[i]; d.live != nil && d.want.Pty != nil && d.want.Pty.ID == id && d.want.Pty.Master {
			return d.live.holders[0].terminal, true
		}
	}
	return fileKey{}, false
}

// errLostTerminal means that only a restart helps: a process gets its controlling terminal only by
// inheritance or as session leader.
var errLostTerminal = errors.New("its terminal was closed or given up since the epoch, and only a restart gives it back")

// keepsTerminal returns errLostTerminal if the process has lost a terminal that it cannot get back.
func (c *captured) keepsTerminal() error {
	if c.image.Terminal == 0 || c.image.SID == c.image.PID {
		return nil
	}
	stat, err := proc.ReadStat(c.pid)
	if err == nil && stat.TTY == 0 {
		err = errLostTerminal
	}
	return err
}

// control gives sessions their controlling terminals back. Only a session leader can acquire one; any
// other process that has given up its terminal since the epoch is lost.
func (pl *filePlan) control(ctx context.Context, jobs []*processRollback) error {
	for _, j := range jobs {
		if err := pl.controlOne(ctx, j); err != nil {
			return fmt.Errorf("process %d: terminal: %w", j.c.image.PID, err)
		}
	}
	return nil
}

func (pl *filePlan) controlOne(ctx context.Context, j *processRollback) error {
	want, now := j.c.image.Terminal, pl.live.control[j.p.PID]
	if want == 0 && now == (fileKey{}) {
		return nil
	}
	stat, err := proc.ReadStat(j.p.PID) // it may have lost it when descriptors were closed
	if err != nil {
		return err
	}
	if key, lives := pl.terminalOf(want); stat.TTY != 0 && (!lives || key != now) {
		if err := process.LeaveControl(ctx, j.p.Frozen); err != nil {
			return err
		}
		stat.TTY = 0
	}
	switch {
	case want == 0:
		return nil
	case stat.TTY == 0 && stat.Session != j.p.PID:
		return errLostTerminal
	case stat.TTY == 0:
		if err := process.Control(ctx, j.p.Frozen, pl.ours.Controlling(want)); err != nil {
			return err
		}
	}
	return pl.ours.OpenControl(ctx, j.p.Frozen, want)
}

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
