package tree

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// deathSettles is how long a launcher may take to end a job of which a process was killed. The job looks well
// meanwhile, but every restart from then would fail.
const deathSettles = 2500 * time.Millisecond

// CheckAlive refuses a checkpoint during which a process has been killed. Part of its memory may be missing, and
// others may have seen it end. Call it while the processes are frozen, after they have been read.
//
// Expected errors: *Refusal.
func (g *Tree) CheckAlive() error {
	for _, p := range g.List() {
		if p.Frozen == nil {
			continue
		}
		st, err := procfs.ReadStatus(p.PID)
		if err != nil || st.State == 'Z' || (st.SigPnd|st.ShdPnd)>>(unix.SIGKILL-1)&1 != 0 || p.lostChild {
			g.died = time.Now()
			return &Refusal{Retry: true, Obstacles: []string{fmt.Sprintf("rank %d: a process was killed during the checkpoint", p.Rank)}}
		}
	}
	return nil
}

// CheckSettled refuses a checkpoint soon after CheckAlive has refused one.
//
// Expected errors: *Refusal.
func (g *Tree) CheckSettled() error {
	if time.Since(g.died) < deathSettles {
		return &Refusal{Retry: true, Obstacles: []string{"a process was killed during the last checkpoint, and the others may be about to end"}}
	}
	return nil
}

// ForgetDeaths is called when the processes have returned to an epoch.
func (g *Tree) ForgetDeaths() { g.died = time.Time{} }

// noteZombie notes whether a child of the frozen process q was killed during this freeze: it was seen alive, or q has
// not taken the SIGCHLD.
func (q *Process) noteZombie(child int, seenAlive bool) {
	q.hasZombies = true
	st, err := procfs.ReadStat(child)
	if err != nil || unix.WaitStatus(st.ExitCode).Signal() != unix.SIGKILL { //nolint:gosec // a status
		return
	}
	own, err := procfs.ReadStatus(q.PID)
	q.lostChild = q.lostChild || seenAlive || err == nil && (own.ShdPnd&^own.SigBlk)>>(unix.SIGCHLD-1)&1 != 0 && q.Frozen.GroupStop == 0
}
