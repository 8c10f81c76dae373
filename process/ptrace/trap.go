package ptrace

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Injected code stops with SIGTRAP. When the processor raises that signal (int3, a single step), the
// kernel resets an ignored SIGTRAP to its default action. A SIGTRAP that is sent leaves the action
// alone, and stops a traced thread even if it is ignored. Source: ptrace(2); force_sig_info_to_task
// in kernel/signal.c.

// ignoresTrap reports whether the process ignores SIGTRAP now; a restore may change that.
func (f *Frozen) ignoresTrap() bool {
	st, err := procfs.ReadStatus(f.PID)
	return err == nil && st.SigIgn&sigTrapBit != 0
}

// aboutToTrap reports whether th has a SIGTRAP pending that it does not block.
func aboutToTrap(th *Thread) bool {
	st, err := procfs.ReadStatus(th.TID)
	return err == nil && st.SigPnd&^st.SigBlk&sigTrapBit != 0
}

// advance resumes th, which is at or in a system call, until its next stop. That is just after the
// call, unless SIGTRAP is ignored: then the entry of the call is a stop of its own.
func (f *Frozen) advance(th *Thread, ignored bool) error {
	switch {
	case !ignored:
		return f.sys.SingleStep(th.TID)
	case !th.inCall:
		if err := f.setOptions(th.TID, unix.PTRACE_O_TRACESYSGOOD); err != nil {
			return err
		}
		return f.sys.ContToCall(th.TID)
	}
	if err := unix.Tgkill(f.PID, th.TID, unix.SIGTRAP); err != nil && !errors.Is(err, unix.ESRCH) {
		return errorf(f.PID, "inject: thread %d: %w", th.TID, err)
	}
	return f.sys.Cont(th.TID, 0)
}

// keepingTrapAction calls singleSteps, and then sets an ignored SIGTRAP to be ignored again.
func (f *Frozen) keepingTrapAction(ctx context.Context, singleSteps func() error) error {
	if !f.ignoresTrap() {
		return singleSteps()
	}
	const actionSize, maskSize = 32, 8
	b := f.Batch(f.Leader())
	at := b.Alloc(actionSize)
	b.Call(unix.SYS_RT_SIGACTION, uint64(unix.SIGTRAP), 0, at, maskSize)
	if err := b.Run(ctx); err != nil {
		return err
	}
	action, err := b.Read(at, actionSize)
	if err != nil {
		return err
	}
	return errors.Join(singleSteps(), twice(func() error {
		b.Call(unix.SYS_RT_SIGACTION, uint64(unix.SIGTRAP), b.Bytes(action), 0, maskSize)
		return b.Run(context.WithoutCancel(ctx))
	}))
}
