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
// before any call that could see it. A fork starts over if a signal comes before a worker has let it go on, so
// the signal is held back during that, too, and the child's mask is corrected before it runs.

// How long a signal is held back at most.
const throttleTime, forkThrottleTime = 4 * time.Millisecond, 100 * time.Millisecond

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
	forks   bool // the thread has entered a fork
	timer   *time.Timer
}

// starves reports whether a thread has not advanced since it last got sig, which is already pending again.
func (t *Tracer) starves(tid int, sig unix.Signal, regs *kernel.Regs) bool {
	const firstRealTime, fromTimer = 32, 1<<32 - 2 // SI_TIMER
	last, sp, ip := t.delivered[tid], arch.SP(regs), arch.PC(regs)
	t.delivered[tid] = delivery{sig, sp, ip}
	forks := repeatsFork(regs)
	if ptrace.InCall(regs) && !forks || sig == unix.SIGSTOP || last.sig != sig || last.sp != sp || last.ip != ip && last.ip != ip+arch.SyscallLen && !forks {
		return false
	}
	if sig >= firstRealTime { // those of other senders must keep their order
		if info, err := t.sys.GetSigInfo(tid); err != nil || binary.NativeEndian.Uint32(info[8:]) != fromTimer {
			return false
		}
	}
	st, err := procfs.ReadStatus(tid)
	return err == nil && (forks || (st.SigPnd|st.ShdPnd)>>(sig-1)&1 != 0) && !t.movingOf(tid).leaves(tid)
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
	held.timer = time.AfterFunc(throttleTime, func() {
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
	switch event := int(ws) >> 16; {
	case held.forks && event == kernel.EventSeccomp:
		return t.calls.takes(tid, ws)
	case event == unix.PTRACE_EVENT_FORK, event == unix.PTRACE_EVENT_VFORK, event == unix.PTRACE_EVENT_CLONE:
		if child, err := t.sys.EventMsg(tid); err == nil {
			t.forking.inherited[int(child)] = held.bit //nolint:gosec // a pid
		}
	case ws.StopSignal() == ptrace.CallStop && !held.expired:
		regs, err := t.sys.GetRegs(tid)
		nr, args, _ := ptrace.InterruptedCall(&regs)
		if err == nil && ptrace.InCall(&regs) && !t.movingOf(tid).leaves(tid) && !held.forks && (isFork(nr) || t.announced(nr, args)) {
			if held.forks = isFork(nr); held.forks {
				t.forking.threads++
				held.timer.Reset(forkThrottleTime)
			}
			_ = unix.PtraceSyscall(tid, 0)
			return true
		}
	}
	t.unthrottle(tid, tid)
	return false
}

// isFork reports whether a call passes the signal mask on to a child.
func isFork(nr uint64) bool {
	return nr == unix.SYS_CLONE || nr == unix.SYS_CLONE3 || nr == arch.SysFork || nr == arch.SysVfork
}

// repeatsFork reports whether a signal has made a fork start over.
func repeatsFork(regs *kernel.Regs) bool {
	result := ptrace.Errno(int64(arch.Result(regs))) //nolint:gosec // two's complement
	return ptrace.InCall(regs) && isFork(arch.Call(regs)) && (result == ptrace.Restart || result == ptrace.Interrupted)
}

// forking is the state of the throttled forks. A child may stop before its parent reports it.
type forking struct {
	threads   int
	waiting   []func()       // stops that may be the first of such a child
	inherited map[int]uint64 // the signal that a child must unblock
}

// awaitsParent puts off a stop that may be the first of a child of a throttled fork. It gives a known child its mask.
func (t *Tracer) awaitsParent(tid int, ws unix.WaitStatus) bool {
	if bit, known := t.forking.inherited[tid]; known {
		delete(t.forking.inherited, tid)
		if mask, err := t.sys.GetSigMask(tid); err == nil {
			_ = t.sys.SetSigMask(tid, mask&^bit)
		}
		return false
	}
	if t.forking.threads == 0 || int(ws)>>16 != kernel.EventStop || t.throttled[tid] != nil {
		return false
	}
	t.forking.waiting = append(t.forking.waiting, func() { t.stopped(tid, ws) })
	return true
}

// dropThrottle forgets the signal that is held back for a thread, if there is one.
func (t *Tracer) dropThrottle(tid int) {
	if held := t.throttled[tid]; held != nil && held.forks {
		for _, stop := range t.forking.waiting {
			t.post(stop)
		}
		t.forking.threads, t.forking.waiting = t.forking.threads-1, nil
	}
	delete(t.throttled, tid)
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
	t.dropThrottle(former)
}
