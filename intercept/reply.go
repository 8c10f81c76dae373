package intercept

import (
	"errors"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Without kernel.WaitKillable, a signal or a checkpoint can interrupt a call at any time, and the
// kernel may drop an answer that it has accepted. The caller then repeats the call. That is
// harmless if it was only recorded; before any other effect the caller is held (sigtrace.Hold).

// repeats is what the workers know of calls that will be announced again.
type repeats struct {
	answers sync.Map // thread id -> func(*Call), for a held caller
	starved sync.Map // ids of threads whose last call was interrupted while it was noted
}

// EnsureProgress precedes work on a call that does not block. A timer may interrupt that work each time, so a caller
// whose last call was interrupted is committed at once. The result is that of Commit.
func (c *Call) EnsureProgress() bool {
	if c.guarded = true; c.GetsAnswer() {
		return true
	}
	_, starved := c.layer.repeats.starved.LoadAndDelete(c.TID)
	return !starved || c.holdCaller()
}

// Commit precedes the first effect of a call, and makes sure that the caller gets the result. If it returns false, the
// caller has left the call, and repeats it if it lives. Only under another tracer may GetsAnswer stay false.
func (c *Call) Commit() bool {
	if c.GetsAnswer() {
		return c.Waits()
	}
	if !c.Waits() || !c.holdCaller() { // without the first test, a hold might catch a later call
		c.noteInterrupted()
		return false
	}
	// If another tracer has the thread, a checkpoint is about to interrupt it; a debugger is not. A worker cannot wait for that.
	for began := time.Now(); c.hold == nil && c.Thread.worker == nil && c.Waits() && time.Since(began) < LookEvery; {
		time.Sleep(time.Millisecond)
	}
	return c.Waits()
}

// holdCaller stops the caller, unless another tracer has it. It returns false if the caller has left the call.
func (c *Call) holdCaller() bool {
	var err error
	c.hold, err = c.layer.tracer.Hold(c.Thread.ID, uint64(c.NR), c.Args)
	return !errors.Is(err, unix.EINTR)
}

func (c *Call) noteInterrupted() {
	if c.guarded {
		c.layer.repeats.starved.Store(c.TID, true)
	}
}

// GetsAnswer reports whether an answer is sure to reach the caller, if that lives.
func (c *Call) GetsAnswer() bool { return c.hold != nil || !c.calls.Interruptible() }

// Waits reports whether the caller is still in its call, so that what was read is about that call.
func (c *Call) Waits() bool {
	if c.hold != nil {
		return c.hold.Lasts()
	}
	return c.calls.Waits(c.ID)
}

// Return ends a call in place of the kernel: with errno, or with result if that is 0.
func (c *Call) Return(result int, errno unix.Errno) {
	if c.hold != nil {
		c.hold.Return(result, errno)
		return
	}
	c.Report(c.calls.Answer(c.ID, int64(result), errno))
}

// replay has a held caller repeat its call, for answer. done follows.
func (c *Call) replay(made bool, answer func(*Call), done func()) {
	answers, tid := &c.layer.repeats.answers, c.TID
	answers.Store(tid, answer)
	c.hold.Replay(made, func() {
		answers.Delete(tid)
		done()
	})
}

// Finish is Return with the errno in err, or with EOPNOTSUPP for an error that has none.
func (c *Call) Finish(result int, err error) {
	errno, ok := errors.AsType[unix.Errno](err)
	if err != nil && !ok {
		errno = unix.EOPNOTSUPP
	}
	c.Return(result, errno)
}

// Continue lets the caller make the call itself.
func (c *Call) Continue() { c.ContinueFor(nobody{}) }

// Follower wants to know when a call continues.
type Follower interface {
	// Continued says that the thread has been told to continue, or has left the call. It must not block.
	Continued()
}

type nobody struct{}

func (nobody) Continued() {}

// ContinueFor is Continue, and tells f, maybe after it has returned.
func (c *Call) ContinueFor(f Follower) {
	switch {
	case c.hold != nil:
		c.replay(false, func(again *Call) { again.Report(again.calls.GoOn(again.ID)) }, f.Continued)
		return
	case !c.guarded || c.GetsAnswer() || c.Waits():
		c.Report(c.calls.GoOn(c.ID))
	default:
		c.noteInterrupted()
	}
	f.Continued()
}

// ContinueAndAmend lets the caller make the call itself, which may block. If that succeeds, amend can change the caller's
// memory before it goes on, through a Call that serves only for Read and Write. amend must not wait for a file server.
// Under a debugger it is not called.
//
// Precondition: neither Commit nor EnsureProgress.
func (c *Call) ContinueAndAmend(amend func(c *Call, result int)) {
	later := &Call{Announced: c.Announced, Thread: Thread{ID: c.Thread.ID}}
	c.layer.backend.continueAndAmend(c, func(result int) { amend(later, result) })
}
