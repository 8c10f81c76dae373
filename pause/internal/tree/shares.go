package tree

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// checkShares finds threads that share less than usual, processes that share more than usual, and children whose
// exit signal is not SIGCHLD: a restart creates them all in the usual way. Source: clone(2), unshare(2).
func (g *Tree) checkShares(procs []*Process, obs *Obstacles) error {
	same := func(a, b, kind int) (bool, error) {
		order, err := g.sys.Kcmp(a, b, kind, 0, 0)
		return order == 0, err
	}
	return checkEach(procs, obs, func(q *Process, obs *Obstacles) error {
		for _, th := range q.Frozen.Threads[1:] {
			files, err := same(q.PID, th.TID, kernel.KcmpFiles)
			if errors.Is(err, unix.ENOSYS) {
				return nil // a kernel without kcmp(2)
			}
			fs, err2 := same(q.PID, th.TID, kernel.KcmpFS)
			if err := errors.Join(err, err2); err != nil {
				return err
			}
			if !files {
				obs.Add(q, "thread %d has descriptors of its own", th.TID)
			}
			if !fs {
				obs.Add(q, "thread %d has a working directory of its own", th.TID)
			}
		}
		if q.Parent == 0 {
			return nil
		}
		memory, err := same(q.PID, q.Parent, kernel.KcmpVM)
		if errors.Is(err, unix.ENOSYS) {
			return nil
		}
		files, err2 := same(q.PID, q.Parent, kernel.KcmpFiles)
		fs, err3 := same(q.PID, q.Parent, kernel.KcmpFS)
		if err := errors.Join(err, err2, err3); err != nil {
			return err
		}
		switch {
		case memory:
			obs.AddRetry(q, "it shares its memory with its parent: it is about to execute a program")
			return nil
		case files:
			obs.Add(q, "it shares its descriptors with its parent")
		case fs:
			obs.Add(q, "it shares its working directory with its parent")
		}
		st, err := procfs.ReadStat(q.PID)
		if err != nil {
			return err
		}
		if sig := unix.Signal(st.ExitSignal); sig != unix.SIGCHLD { // execve resets it to SIGCHLD
			obs.Add(q, "its parent is told of its end by signal %d instead of SIGCHLD", st.ExitSignal)
		}
		return nil
	})
}
