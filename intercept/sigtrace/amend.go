package sigtrace

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// freezeTime is how long claimCaller waits for another tracer to interrupt the caller, as a checkpoint does at once.
const freezeTime = time.Second

// Answerer ends announced calls, as kernel.Announcer does.
type Answerer interface {
	Answer(id uint64, val int64, errno unix.Errno) error
	Waits(id uint64) bool
}

// Claim is Hold on any kernel. It returns nil under a debugger, and if the caller has left its call, which it will repeat.
func (t *Tracer) Claim(calls Answerer, c *kernel.Announced) (h *Hold) {
	claimCaller(calls, c, func() (err error) {
		h, err = t.hold(int(c.TID), uint64(c.NR), c.Args, func() { answerInterrupted(calls, c) })
		return err
	})
	return h
}

// Observe precedes Replay. If the repeated call succeeds, seen gets its result while the thread is still stopped.
func (h *Hold) Observe(seen func(result int)) { h.t.post(func() { h.seen = seen }) }

// Observe is GoOn. If the call succeeds, seen gets its result while the thread is stopped again.
func (c *Calls) Observe(id uint64, seen func(result int)) {
	c.t.post(func() {
		if s := c.find(id); s != nil {
			s.other = &otherCall{done: make(chan error, 1), seen: seen}
			if s.deferred || c.t.movingOf(s.tid).leaves(s.tid) { // the call must not block that stop
				_ = c.t.sys.Interrupt(s.tid)
			}
			_ = c.t.sys.ContToCall(s.tid)
		}
	})
}

// endObserved lets a thread go on that has stopped at the end of a call of Observe.
func (c *Calls) endObserved(s *stoppedCall) {
	if regs, err := c.t.sys.GetRegs(s.tid); err == nil {
		reportSuccess(&regs, s.other.seen)
	}
	c.t.resume(s.tid, 0)
	c.drop(s.tid)
}

// reportSuccess calls seen, which may be nil, unless a call has failed or was interrupted.
func reportSuccess(regs *kernel.Regs, seen func(result int)) {
	if result := int(arch.Result(regs)); seen != nil && result >= 0 {
		seen(result)
	}
}

// TraceExec attaches to a process that waits in an announced execve(2), until it has executed a program. If a checkpoint
// comes first, the call is repeated. A debugger keeps its process. TraceExec reports whether the call still has to be answered.
func (t *Tracer) TraceExec(calls Answerer, c *kernel.Announced) bool {
	tid := int(c.TID)
	return claimCaller(calls, c, func() error {
		if st, err := procfs.ReadStatus(tid); err == nil && st.TracerPid == 0 {
			t.Trace(tid)
		}
		if !kernel.Traces(tid) {
			return unix.EBUSY
		}
		return nil
	}) || calls.Waits(c.ID)
}

// claimCaller repeats attach until it succeeds, and reports whether it has. It gives up for a debugger, and when the caller
// has left its call. It makes the caller leave if a signal or a checkpoint is waiting for that.
func claimCaller(calls Answerer, c *kernel.Announced, attach func() error) bool {
	for end := time.Now().Add(freezeTime); calls.Waits(c.ID); time.Sleep(time.Millisecond) {
		err := attach()
		if err == nil {
			return true
		}
		switch st, gone := procfs.ReadStatus(int(c.TID)); {
		case gone == nil && st.State == 'D': // kernel.WaitKillable begins only once a signal or a tracer has woken it
			answerInterrupted(calls, c)
		case gone != nil, time.Now().After(end), !errors.Is(err, unix.EINTR) && st.TracerPid != 0:
			return false
		}
	}
	return false
}

// answerInterrupted is only for a thread that is being interrupted.
func answerInterrupted(calls Answerer, c *kernel.Announced) {
	for again := true; again; {
		again = errors.Is(calls.Answer(c.ID, 0, ptrace.Interrupted), unix.EINTR)
	}
}
