package ptrace

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// LeaveVDSO lets threads that are inside the kernel's vdso, at r, run until they return from it,
// because another kernel has other code there. The result that they get, such as the time, is then
// slightly stale.
//
// Expected errors: as for Batch.Run.
func (f *Frozen) LeaveVDSO(ctx context.Context, r kernel.Range) error {
	return f.t.Do(func() error {
		for _, th := range f.Threads {
			if !r.Contains(arch.PC(&th.Regs)) {
				continue
			}
			if err := f.keepingTrapAction(ctx, func() error { return f.stepOut(ctx, th, r) }); err != nil {
				return errorf(f.PID, "thread %d: leave the vdso: %w", th.TID, err)
			}
		}
		return nil
	})
}

func (f *Frozen) stepOut(ctx context.Context, th *Thread, r kernel.Range) (err error) {
	const most = 5000 // its functions have some hundred instructions
	if err := f.sys.Check("step out of the vdso", f.PID); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.settle(th)) }()
	regs := th.Regs
	if err := f.load(th, &regs); err != nil {
		return err
	}
	deadline := deadlineOf(ctx)
	for range most {
		ws, err := f.runToStop(th, deadline, f.sys.SingleStep)
		if err != nil {
			return err
		}
		if sig := ws.StopSignal(); int(ws)>>16 == 0 && sig != unix.SIGTRAP && sig != unix.SIGSTOP {
			return errorf(f.PID, "signal %v", sig)
		}
		now, err := f.sys.GetRegs(th.TID)
		if err != nil {
			return err
		}
		if !r.Contains(arch.PC(&now)) {
			arch.SetCall(&now, arch.NoCall)
			th.Regs = now
			return nil
		}
	}
	return errors.New("it does not return")
}
