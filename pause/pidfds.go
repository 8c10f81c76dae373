package pause

import (
	"errors"
	"fmt"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/tree"
)

// capturePidfd notes which process a pidfd refers to: one of the same rank, or a child that has ended.
func (t *fileTable) capturePidfd(d *description, o *openFile, obs *tree.Obstacles) error {
	pid := o.info.PID
	if pid < 0 {
		d.Ended = o.stat.Ino // it has ended and was waited for
		return nil
	}
	if pid > 0 {
		st, err := proc.ReadStatus(pid)
		if err != nil {
			return err
		}
		d.PID = st.Inner()
		if slices.ContainsFunc(t.procs, func(q *tree.Process) bool {
			return q.Rank == o.p.Rank && (q.PID == pid || q.PID == st.PPid && st.State == 'Z')
		}) {
			return nil
		}
	}
	obs.Add(o.p, "descriptor %d (%s): it stands for a process that is not captured", o.num, o.link)
	return nil
}

// samePidfd reports whether a live pidfd refers to the same process as want.
func samePidfd(want *image.Description, o *openFile) bool {
	if o.info.PID <= 0 {
		return want.PID == 0 && o.info.PID < 0
	}
	st, err := proc.ReadStatus(o.info.PID)
	return err == nil && st.Inner() == want.PID // else it is opened anew, which reports the error
}

// checkPidfds finds pidfds whose process had already ended at the epoch and that have been closed
// since: they cannot be reopened.
func checkPidfds(snap *snapshot, lost *losses) {
	for id := 1; id <= len(snap.descs); id++ {
		if d := &snap.descs[id-1]; d.Kind != image.FDPidfd || d.PID != 0 {
			continue
		}
		var closed *captured
		open := false
		for _, c := range snap.procs {
			for _, fd := range c.image.FDs {
				if fd.Desc == id {
					info, err := proc.ReadFDInfo(c.pid, fd.Num)
					closed, open = c, open || err == nil && info.PID < 0
				}
			}
		}
		if closed != nil && !open {
			lost.add(closed.rank, fmt.Errorf("process %d has closed a pidfd since the checkpoint whose process had ended before", closed.pid))
			return
		}
	}
}

// pidOf finds the process of a pidfd that was closed since the epoch.
func (pl *filePlan) pidOf(w *image.Description) (int, error) {
	if w.PID == 0 {
		return 0, errors.New("it was closed since the epoch, and its process had ended before")
	}
	pids := make([]int, len(pl.snap.procs))
	for i, c := range pl.snap.procs {
		pids[i] = c.pid
	}
	return proc.Find(pids, w.PID)
}
