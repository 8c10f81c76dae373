package sigtrace

import (
	"context"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// stopped handles a stop of a tracee.
func (t *Tracer) stopped(tid int, ws unix.WaitStatus) {
	if t.awaitsParent(tid, ws) {
		return
	}
	t.listening.Delete(tid)
	if int(ws)>>16 == kernel.EventExec {
		t.unthrottleAfterExec(tid)
		t.forget(tid) // the caller has taken the id of the main thread, whose state is void
	}
	if t.threads.Busy(tid) {
		_ = t.threads.Step(tid, ws)
		return
	}
	if t.staysThrottled(tid, ws) || t.calls != nil && t.calls.takes(tid, ws) {
		return
	}
	if h := t.holds[tid]; h != nil && h.takes(ws) {
		return
	}
	p, hidden := t.movingOf(tid), false
	if p != nil {
		if state, ok := p.parked[tid]; ok {
			hidden = t.threads.Unpark(tid, state) && state.Thawed
			delete(p.parked, tid)
		}
		if p.awaited[tid] {
			defer t.reported(p, tid)
		}
	}
	switch event, sig := int(ws)>>16, ws.StopSignal(); {
	case event == 0 && sig != ptrace.CallStop:
		t.signalled(tid, sig)
	case event == kernel.EventExec:
		t.execStop(tid)
	case event != kernel.EventStop:
		t.resume(tid, 0)
	case p.leaves(tid):
		t.letGo(p, tid, ws)
	case sig != unix.SIGTRAP:
		t.listening.Store(tid, true)
		_ = t.sys.StayStopped(tid)
	case hidden || !t.hideStop(tid):
		t.resume(tid, 0)
	}
}

// signalled delivers a signal.
func (t *Tracer) signalled(tid int, sig unix.Signal) {
	regs, err := t.sys.GetRegs(tid)
	if err == nil && t.starves(tid, sig, &regs) {
		t.throttle(tid, sig)
		return
	}
	if err != nil || !ptrace.InCall(&regs) {
		t.resume(tid, sig)
		return
	}
	nr, args, interrupted := ptrace.InterruptedCall(&regs)
	switch {
	case !interrupted && neverSleeps(nr):
		t.resume(tid, sig)
	case !interrupted:
		if st, err := procfs.ReadStatus(tid); err != nil || !ignores(st, sig) {
			t.resume(tid, sig)
		} else if !t.hideStop(tid) {
			t.resume(tid, 0)
		}
	case sig == unix.SIGSTOP || !t.announced(nr, args):
		t.resume(tid, sig)
	default:
		go func() { // it may wait for a file server
			_, served := t.served.Load(tid)
			blocks := !served && call{tid: tid, nr: nr, args: args}.blocks()
			t.post(func() {
				if now, err := t.sys.GetRegs(tid); err != nil || now != regs {
					return // killed meanwhile; after an execve another thread may have its id
				}
				if !blocks {
					_ = t.threads.RestartCall(tid, regs)
				}
				t.resume(tid, sig)
			})
		}()
	}
}

// neverSleeps recognises the calls at whose end shells mostly stop. A stop can only cut short their wait for a worker.
func neverSleeps(nr uint64) bool {
	return nr == unix.SYS_RT_SIGPROCMASK || nr == unix.SYS_CLONE || nr == unix.SYS_CLONE3
}

// hideStop hides a stop that an untraced thread would not have had. If it returns true, the thread
// is running and will stop again.
func (t *Tracer) hideStop(tid int) (running bool) {
	if regs, err := t.sys.GetRegs(tid); err == nil && ptrace.InCall(&regs) && neverSleeps(arch.Call(&regs)) {
		return false
	}
	if st, err := procfs.ReadStatus(tid); err == nil {
		running, _ = t.threads.HideStop(context.Background(), st.Tgid, tid) //nolint:errcheck // at worst a timeout starts again
	}
	return running
}

// resume lets a thread run on, and delivers sig unless it is 0.
func (t *Tracer) resume(tid int, sig unix.Signal) {
	if t.movingOf(tid).leaves(tid) {
		_ = t.sys.Interrupt(tid) // again: a stop of any kind cancels the request
	}
	_ = t.sys.Cont(tid, sig)
}

func (t *Tracer) detach(tid int) {
	_ = t.sys.Detach(tid, 0)
	t.forget(tid)
}

func (t *Tracer) forget(tid int) {
	if h := t.holds[tid]; h != nil {
		h.end()
	}
	if t.calls != nil {
		t.calls.drop(tid)
	}
	t.threads.Forget(tid)
	t.listening.Delete(tid)
	delete(t.delivered, tid)
	delete(t.forking.inherited, tid)
	t.dropThrottle(tid)
}

// ended handles the end of a thread.
func (t *Tracer) ended(tid int) {
	t.forget(tid)
	if delete(t.threads.Filtered, tid); t.calls != nil {
		delete(t.calls.own, tid)
	}
	for _, p := range t.moving {
		if p.awaited[tid] || p.pid == tid {
			t.reported(p, tid)
		}
	}
}
