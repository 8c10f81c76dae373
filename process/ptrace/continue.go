package ptrace

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Continue undoes a SIGSTOP that the processes were not meant to notice, except for those that stay stopped. Only
// SIGCONT ends a group stop. So that signal is discarded, and so is what the kernel tells parents of the two.
// The processes remain frozen. One into which no call can be injected is continued, but gets these signals.
//
// Expected errors: those of Batch.Run, but for ErrUnsupported and kernel.ErrGone.
func Continue(ctx context.Context, all []*Frozen, stays func(pid int) bool) error {
	errs := make([]error, 2*len(all))
	c := continuation{stays}
	Each(all, func(i int, f *Frozen) {
		if !stays(f.PID) {
			errs[i] = c.continueProcess(ctx, f)
		} else if f.GroupStop != 0 {
			ForgetStop(f.Threads) // else it would undo a SIGCONT from outside
		}
	})
	Each(all, func(i int, f *Frozen) { errs[len(all)+i] = c.discardChildStops(ctx, f) })
	return errors.Join(slices.DeleteFunc(errs, func(err error) bool {
		return errors.Is(err, ErrUnsupported) || errors.Is(err, kernel.ErrGone) || errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOENT)
	})...)
}

// continuation is the end of one stop of several processes.
type continuation struct{ stays func(pid int) bool }

// continueProcess ends the group stop of f, and cancels any SIGSTOP on its way there. By the time that the injected call
// returns, the kernel has told the parent (get_signal in kernel/signal.c).
func (continuation) continueProcess(ctx context.Context, f *Frozen) error {
	st, err := procfs.ReadStatus(f.PID)
	if err != nil {
		return err
	}
	ForgetStop(f.Threads)
	f.GroupStop = 0
	if err := f.signal("continue", unix.SIGCONT); err != nil {
		return err
	}
	b := f.Batch(f.Leader())
	addDiscard(b, unix.SIGCONT)
	err = b.RunAll(ctx)
	for _, sig := range []unix.Signal{unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU} { // SIGCONT has removed them from the queue
		if (st.ShdPnd|st.SigPnd)>>(sig-1)&1 != 0 {
			err = errors.Join(err, f.signal("queue again", sig))
		}
	}
	return err
}

// addDiscard adds a call that takes sig from the queue, if it is there.
func addDiscard(b *Batch, sig unix.Signal) {
	b.Call(unix.SYS_RT_SIGTIMEDWAIT, b.Words(1<<(sig-1)), 0, b.Words(0, 0), 8)
}

// discardChildStops takes from f what it could learn of its children's stops, by wait(2) and by SIGCHLD. That signal stays
// if it may also stand for the end of a child, since it is queued only once.
func (c continuation) discardChildStops(ctx context.Context, f *Frozen) error {
	children, err := procfs.Children(f.PID)
	if err != nil || len(children) == 0 {
		return err
	}
	own, err := procfs.ReadStatus(f.PID)
	if err != nil {
		return err
	}
	pending, err := f.Pending(f.Leader(), true)
	if err != nil {
		return err
	}
	b, ours, ended := f.Batch(f.Leader()), false, false
	for _, child := range children {
		st, err := procfs.ReadStatus(child)
		if err != nil || st.State == 'Z' || len(st.NSPid) < len(own.NSPid) {
			ended = true
		} else if pid := st.NSPid[len(own.NSPid)-1]; !c.stays(child) {
			b.Call(unix.SYS_WAITID, unix.P_PID, uint64(pid), 0, unix.WCONTINUED|unix.WNOHANG|unix.WALL, 0) //nolint:gosec // a pid
			ours = ours || slices.ContainsFunc(pending, func(info []byte) bool { return reportsStop(info, pid) })
		}
	}
	if ours && !ended {
		addDiscard(b, unix.SIGCHLD)
	}
	return b.RunAll(ctx)
}

// reportsStop reports whether a siginfo_t says that child has been stopped or continued.
func reportsStop(info []byte, child int) bool {
	const codeAt, pidAt, stopped, continued = 8, 16, 5, 6 // CLD_STOPPED, CLD_CONTINUED
	field := func(at int) int { return int(binary.LittleEndian.Uint32(info[at:])) }
	return field(0) == int(unix.SIGCHLD) && (field(codeAt) == stopped || field(codeAt) == continued) && field(pidAt) == child
}
