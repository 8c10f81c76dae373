package ptrace

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Calls like sigsuspend(2) wait with a signal mask of their own. Without kernel.PtraceSavedMask, ptrace(2) reads and writes
// that one, and the kernel puts the thread's mask back when it resumes. So such a thread first makes a harmless call
// with injectMask. If it has another mask at a stop on the way, that is its own.

// injectMask blocks all signals that can be blocked, but for SIGTRAP. No program has it: the C library keeps two others free.
const injectMask = ^uint64(sigTrapBit | 1<<(unix.SIGKILL-1) | 1<<(unix.SIGSTOP-1))

// hidesMask reports whether a thread that has stopped with regs may not show its own mask.
func hidesMask(regs *kernel.Regs) bool {
	switch arch.Call(regs) {
	case unix.SYS_RT_SIGSUSPEND, unix.SYS_PPOLL, unix.SYS_PSELECT6, unix.SYS_EPOLL_PWAIT, unix.SYS_IO_PGETEVENTS:
		return InCall(regs) && !kernel.PtraceSavedMask.Available()
	}
	return false
}

// learnMask looks at a thread that was resumed with injectMask. If the kernel has replaced that, it stores the new mask in
// own and blocks the signals again, so that one that is being delivered goes back to its queue.
func learnMask(sys *kernel.Sys, tid int, own *uint64) error {
	mask, err := sys.GetSigMask(tid)
	if err != nil || mask == injectMask {
		return err
	}
	*own = mask
	return sys.SetSigMask(tid, injectMask)
}

// readSavedMask corrects th.SigMask, before any other call is injected.
func readSavedMask(ctx context.Context, f *Frozen, th *Thread) (err error) {
	if !th.hidesMask {
		return nil
	}
	st, err := f.readyForCall(th)
	if err == nil {
		err = trapPending(st)
	}
	if errors.Is(err, ErrUnsupported) { // it takes no other call either, and so keeps its mask
		return nil
	} else if err != nil {
		return err
	}
	regs := callRegs(th, f.gadget)
	arch.SetNextCall(&regs, unix.SYS_GETPID)
	defer func() { err = errors.Join(err, f.settle(th)) }()
	if err := errors.Join(f.setOptions(th.TID, unix.PTRACE_O_TRACESYSGOOD), f.load(th, &regs)); err != nil {
		return err
	}
	for stops, sig := 0, unix.Signal(0); stops < maxStops; stops++ {
		ws, err := f.runToStop(th, deadlineOf(ctx), func(tid int) error { return unix.PtraceSyscall(tid, int(sig)) })
		if err == nil {
			err = twice(func() error { return learnMask(f.sys, th.TID, &th.SigMask) })
		}
		if err != nil || ws.StopSignal() == CallStop {
			return err
		}
		if sig = ws.StopSignal(); !th.atSignal || sig == unix.SIGSTOP || sig == unix.SIGTRAP {
			sig = 0
		}
	}
	return kernel.ErrTimeout
}

// ShowMask precedes Park. If it returns true, the thread is running a call of ours, as after HideStop.
func (r *Resident) ShowMask(pid, tid int) (busy bool) {
	f, th, err := r.view(pid, tid)
	if err != nil || !hidesMask(&th.Regs) || r.shown[tid] {
		return false
	}
	var st *procfs.Status
	if st, err = r.readyForCall(f, th); err != nil || trapPending(st) != nil {
		return false
	}
	return r.begin(f, th, Parked{Regs: th.Regs, Mask: th.SigMask}, unix.SYS_GETPID) == nil
}
