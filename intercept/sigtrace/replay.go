package sigtrace

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// signalDelay is how long a signal waits at most for a replayed call that blocks unexpectedly.
const signalDelay = 50 * time.Millisecond

// replay is the state of a held thread that repeats its call, with stops at its entry and exit.
type replay struct {
	made     bool   // the listener has made the call, so its answer must arrive
	masked   bool   // all signals are blocked
	mask     uint64 // the thread's own
	entered  bool
	deferred bool // a stop was passed over, and is to be reported again
	watch    *time.Timer
	done     func()
}

// Replay has the thread repeat its call with signals blocked, for the answers that need a
// notification: a new descriptor if the listener has made the call, or else that the thread makes
// it itself. The former is repeated until the answer arrives. done is called before the thread runs
// its program again, or when it has been killed, and must not block.
func (h *Hold) Replay(made bool, done func()) {
	r := &replay{made: made, masked: made || !h.blocks(), done: done}
	t := h.t
	t.post(func() {
		var err error
		if r.mask, err = t.sys.GetSigMask(h.tid); err != nil || !h.Lasts() {
			done()
			return
		}
		h.replay = r
		if r.masked {
			_ = t.sys.SetSigMask(h.tid, ^uint64(0))
		} else { // ignored signals will wake it, which only the tracer can hide
			t.move(h.pid)
		}
		if !made {
			r.watch = time.AfterFunc(signalDelay, func() { t.post(h.interruptIfDue) })
		}
		_ = unix.PtraceSyscall(h.tid, 0)
	})
}

// interruptIfDue interrupts a call that keeps a signal or a stop waiting.
func (h *Hold) interruptIfDue() {
	if !h.Lasts() {
		return
	}
	if st, err := procfs.ReadStatus(h.tid); err == nil && (st.SigPnd|st.ShdPnd)&^h.replay.mask != 0 || h.replay.deferred {
		_ = h.t.sys.Interrupt(h.tid)
	}
	if r := h.replay; r.masked || !r.entered { // else signals and stops end the call by themselves
		r.watch.Reset(signalDelay)
	}
}

// replayStopped is takes during a replay.
func (h *Hold) replayStopped(ws unix.WaitStatus, regs *kernel.Regs) bool {
	r, sig := h.replay, unix.Signal(0)
	_, _, interrupted := ptrace.InterruptedCall(regs)
	switch {
	case ws.StopSignal() == ptrace.CallStop:
		r.entered = !r.entered
		if !r.entered && (!interrupted || !r.made) {
			reportSuccess(regs, h.seen)
			_ = h.t.sys.SetSigMask(h.tid, r.mask)
			if r.deferred {
				_ = h.t.sys.Interrupt(h.tid)
			}
			h.release()
			return true
		}
	case int(ws)>>16 != 0: // a group stop, or another tracer's request
		r.deferred = r.deferred || ws.StopSignal() != unix.SIGTRAP
	case r.masked:
		sig = ws.StopSignal() // SIGSTOP, which cannot be blocked
	default:
		h.abandon()
		return false
	}
	_ = unix.PtraceSyscall(h.tid, int(sig))
	return true
}

func (r *replay) end() {
	if r.watch != nil {
		r.watch.Stop()
	}
	r.done()
}
