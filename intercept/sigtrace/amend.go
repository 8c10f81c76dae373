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

// Amend makes the caller of c repeat it with another value of one argument, which stays in its register. If a signal or
// a checkpoint comes first, the call is repeated and announced as it was. Amend returns false if the call still has to be
// answered, as under a debugger.
func (t *Tracer) Amend(calls Answerer, c *kernel.Announced, arg int, value uint64) bool {
	if t.calls != nil {
		t.calls.release(c.ID, func(regs *kernel.Regs) { arch.SetArg(regs, arg, value) })
		return true
	}
	return claimCaller(calls, c, func() error {
		h, err := t.hold(int(c.TID), uint64(c.NR), c.Args, func() { answerInterrupted(calls, c) })
		if err == nil {
			h.resumeWith(func(regs *kernel.Regs) { arch.SetArg(regs, arg, value) })
		}
		return err
	}) || !calls.Waits(c.ID)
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
