package intercept

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/process/ptrace"
)

// LookEvery is how often a detached call that waits has to ask MustYield.
const LookEvery = 10 * time.Millisecond

// Detach returns a copy of a call that may take long, for a goroutine that ends and closes it. The goroutine has init's
// rights and none of a worker's buffers, so it cannot use ReadPath or the methods of Thread.
//
// Precondition: neither Commit nor EnsureProgress.
func (c *Call) Detach() *Call {
	c.layer.answering.Add(1)
	return &Call{Announced: c.Announced, Thread: Thread{ID: c.Thread.ID}, PassesFDs: c.PassesFDs, layer: c.layer, calls: c.calls}
}

// Close releases a call that has ended. Handlers close only the result of Detach.
func (c *Call) Close() {
	c.Thread.CloseFound()
	c.layer.answering.Add(-1)
}

// CloseFound closes the descriptors that lookups have returned. Done before the answer, that lets the caller unmount
// their file system at once.
func (t *Thread) CloseFound() {
	for _, fd := range t.opened {
		_ = unix.Close(fd) // O_PATH
	}
	t.opened = t.opened[:0]
}

// MustYield reports whether the caller has left its call, or has to because a signal or a checkpoint is pending.
func (c *Call) MustYield() bool { return !c.Waits() || c.layer.backend.mustYield(c) }

// Yield ends a call that MustYield, and has had no effect. With ptrace.Restart the caller repeats the call; with
// ptrace.Interrupted a signal handler may turn that into EINTR.
func (c *Call) Yield(result unix.Errno) { c.layer.backend.yield(c, result) }

// Uncommit takes back a Commit that has had no effect. If it returns false, the caller has left the call and will repeat it.
func (c *Call) Uncommit() bool {
	if c.hold != nil {
		c.Return(0, ptrace.Restart)
	}
	return c.hold == nil
}

// AwaitInput has the caller wait for input at one of its descriptors, and then repeat the call. If limit passes, the call
// ends with expired, which may be ptrace.Restart. AwaitInput returns false if the handler has to wait instead.
func (c *Call) AwaitInput(number int, limit time.Duration, expired unix.Errno) bool {
	return c.layer.backend.awaitInput(c, number, limit, expired)
}

// SetReady says whether the call has something to return although its descriptor is not ready, so that a signal
// must not end it with EINTR.
func (c *Call) SetReady(ready bool) { c.layer.tracer.Serves(c.Thread.ID, ready) }
