package fdkind

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/container"
)

var pidfdKind = Kind{
	Name: image.FDPidfd, Link: "anon_inode:[pidfd]",
	Capture: capturePidfd, Reusable: samePidfd, Create: openPidfd,
	Late: func(*image.Description) bool { return true },
}

// capturePidfd notes which process a pidfd refers to: one of the same rank, or a child that has ended or
// serves a container image.
func capturePidfd(t *Inventory, d *Description, o *Descriptor) error {
	if !kernel.Pidfd.Available() {
		t.Refuse(o, "this kernel cannot open a pidfd again")
		return nil
	}
	pid := o.Info.PID
	if pid < 0 {
		d.Ended = o.Stat.Ino // it has ended and was waited for
		return nil
	}
	if pid > 0 {
		st, err := procfs.ReadStatus(pid)
		if err != nil {
			return err
		}
		d.PID = st.Inner()
		if slices.ContainsFunc(t.Procs, func(q *Process) bool {
			return q.Rank == o.P.Rank && (q.PID == pid || q.PID == st.PPid && (st.State == 'Z' || container.IsServer(pid)))
		}) {
			return nil
		}
	}
	t.Refuse(o, "it stands for a process that is not captured")
	return nil
}

// samePidfd reports whether a live pidfd refers to the same process as want.
func samePidfd(_ *Inventory, want *image.Description, o *Descriptor) bool {
	if o.Info.PID <= 0 {
		return want.PID == 0 && o.Info.PID < 0
	}
	st, err := procfs.ReadStatus(o.Info.PID)
	return err == nil && st.Inner() == want.PID // else it is opened anew, which reports the error
}

// CheckPidfds finds pidfds whose process had already ended at the epoch and that have been closed
// since: they cannot be reopened, and their rank is lost.
func (e *Epoch) CheckPidfds(lose func(job.Rank, error)) {
	for id := 1; id <= len(e.Descs); id++ {
		if d := &e.Descs[id-1]; d.Kind != image.FDPidfd || d.PID != 0 {
			continue
		}
		var closed *Process
		open := false
		for _, c := range e.Procs {
			for _, fd := range c.Image.FDs {
				if fd.Desc == id {
					info, err := procfs.ReadFDInfo(c.PID, fd.Num)
					closed, open = c, open || err == nil && info.PID < 0
				}
			}
		}
		if closed != nil && !open {
			lose(closed.Rank, fmt.Errorf("process %d has closed a pidfd since the checkpoint whose process had ended before", closed.PID))
			return
		}
	}
}

// PIDOf finds the process of a pidfd that was closed since the epoch.
func (e *Epoch) PIDOf(w *image.Description) (int, error) {
	if w.PID == 0 {
		return 0, errors.New("it was closed since the epoch, and its process had ended before")
	}
	pids := make([]int, len(e.Procs))
	for i, c := range e.Procs {
		pids[i] = c.PID
	}
	return procfs.Find(pids, w.PID)
}

func openPidfd(x *Restorer, d *image.Description) (int, error) {
	pid, err := x.PID(d)
	if err != nil {
		return -1, err
	}
	const settable = unix.O_NONBLOCK | unix.O_EXCL // PIDFD_NONBLOCK, PIDFD_THREAD
	return unix.PidfdOpen(pid, d.Flags&settable)
}
