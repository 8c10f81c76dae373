package sigtrace

import (
	"encoding/binary"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// A timer whose period is shorter than a stop would starve its thread: the next signal is pending
// whenever the handler returns. Such a thread runs for a moment with that signal blocked, so ticks
// merge, as on a busy machine. Meanwhile it stops at system calls, and gets its own mask back
// before any call that could see it.

// throttleTime is how long a signal is held back at most.
const throttleTime = 4 * time.Millisecond

// delivery is the signal that a thread got last, and where.
type delivery struct {
	sig unix.Signal
	sp  uint64
	ip  uint64
}

// throttled is a signal that is being held back.
type throttled struct {
	bit     uint64
	expired bool
}

// starves reports whether a thread has not advanced since it last got sig, which is already pending again.
func (t *Tracer) starves(tid int, sig unix.Signal, regs *kernel.Regs) bool {
	const firstRealTime, fromTimer = 32, 1<<32 - 2 // SI_TIMER
	last, sp, ip := t.delivered[tid], arch.SP(regs), arch.PC(regs)
	t.delivered[tid] = delivery{sig, sp, ip}
	if ptrace.InCall(regs) || sig == unix.SIGSTOP || last.sig != sig || last.sp != sp || last.ip != ip && last.ip != ip+arch.SyscallLen {
		return false
	}
	if sig >= firstRealTime { // those of other senders must keep their order
		if info, err := t.sys.GetSigInfo(tid); err != nil || binary.NativeEndian.Uint32(info[8:]) != fromTimer {
			return false
		}
	}
	st, err := procfs.ReadStatus(tid)
	return err == nil && (st.SigPnd|st.ShdPnd)>>(sig-1)&1 != 0 && !t.movingOf(tid).leaves(tid)
}

// throttle resumes a thread with sig blocked, which makes the kernel queue it again.
func (t *Tracer) throttle(tid int, sig unix.Signal) {
	mask, err := t.sys.GetSigMask(tid)
	if err != nil {
		return
	}
	held := &throttled{bit: 1 << (sig - 1) &^ mask}
	t.throttled[tid] = held
	delete(t.delivered, tid)
	_ = t.sys.SetSigMask(tid, mask|held.bit)
	_ = unix.PtraceSyscall(tid, int(sig))
	time.AfterFunc(throttleTime, func() {
		t.post(func() {
			if t.throttled[tid] == held {
				held.expired = true
				_ = t.sys.Interrupt(tid)
			}
		})
	})
}

// staysThrottled resumes a throttled thread that has stopped at an announced call. At any other stop it
// gives the thread its mask back and returns false.
func (t *Tracer) staysThrottled(tid int, ws unix.WaitStatus) bool {
	held := t.throttled[tid]
	if held == nil {
		return false
	}
	if regs, err := t.sys.GetRegs(tid); err == nil && ws.StopSignal() == ptrace.CallStop && !held.expired {
		if nr, args, _ := ptrace.InterruptedCall(&regs); ptrace.InCall(&regs) && t.announced(nr, args) && !forks(nr) && !t.movingOf(tid).leaves(tid) {
			_ = unix.PtraceSyscall(tid, 0)
			return true
		}
	}
	t.unthrottle(tid, tid)
	return false
}

// forks reports whether a call passes the signal mask on to a child.
func forks(nr uint64) bool {
	return nr == unix.SYS_CLONE || nr == unix.SYS_CLONE3 || nr == arch.SysFork || nr == arch.SysVfork
}

// unthrottleAfterExec keeps a new program from inheriting a signal that is held back.
func (t *Tracer) unthrottleAfterExec(tid int) {
	if len(t.throttled) == 0 {
		return
	}
	if caller, err := t.sys.EventMsg(tid); err == nil && t.throttled[int(caller)] != nil {
		t.unthrottle(tid, int(caller))
	}
}

// unthrottle gives a stopped thread its mask back. It was throttled under the id former.
func (t *Tracer) unthrottle(tid, former int) {
	if mask, err := t.sys.GetSigMask(tid); err == nil {
		_ = t.sys.SetSigMask(tid, mask&^t.throttled[former].bit)
	}
	delete(t.throttled, former)
}
