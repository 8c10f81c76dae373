package sigtrace

import (
	"encoding/binary"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Serves says whether the call of a thread has something to return although its descriptor is not ready, so that a signal
// must not end it with EINTR.
func (t *Tracer) Serves(tid int, now bool) {
	if now {
		t.served.Store(tid, true)
	} else {
		t.served.Delete(tid)
	}
}

// Pending reports whether a signal or a borrower waits for the end of a call.
func (c *Calls) Pending(id uint64) bool {
	s := c.find(id)
	if s == nil {
		return false
	}
	if st, err := procfs.ReadStatus(s.tid); err == nil && (st.SigPnd|st.ShdPnd)&^st.SigBlk != 0 {
		return true
	}
	wanted := make(chan bool, 1)
	c.t.post(func() { wanted <- s.deferred || c.t.movingOf(s.tid).leaves(s.tid) })
	return <-wanted
}

// Repeat ends a call that has had no effect. Its thread handles what is pending, and makes the call again.
func (c *Calls) Repeat(id uint64) { c.replace(id, ptrace.Restart, unix.SYS_GETPID) }

// Await is Repeat after a wait for input at a descriptor, which signals interrupt as they would the call. The thread
// waits by itself, as the kernel gives the signals of a process to no thread in a ptrace stop. If limit passes, the call
// ends with expired, which may be ptrace.Restart.
func (c *Calls) Await(id uint64, fd int, limit time.Duration, expired unix.Errno) error {
	at, err := c.Stack(id, binary.NativeEndian.AppendUint64(nil, unix.POLLIN<<32|uint64(fd))) //nolint:gosec // struct pollfd
	if err == nil {
		c.replace(id, expired, arch.SysPoll, at, 1, uint64(limit.Milliseconds())) //nolint:gosec // it is positive
	}
	return err
}

// replace has a thread make a harmless call in place of its own, which ends with idle if that returns 0.
func (c *Calls) replace(id uint64, idle unix.Errno, nr uint64, args ...uint64) {
	c.t.post(func() {
		if s := c.find(id); s != nil && c.beginOther(s, &otherCall{done: make(chan error, 1), idle: idle}, nr, args) != nil {
			_ = c.Answer(id, 0, unix.EINTR) // it cannot fail
		}
	})
}

// endReplaced gives a thread the result of its own call, at the end of the other. The kernel repeats a call only on its way
// through a signal or a stop, so the thread gets one.
func (c *Calls) endReplaced(s *stoppedCall) {
	now, _ := c.t.sys.GetRegs(s.tid) //nolint:errcheck // it has been killed
	regs, result := s.regs, s.other.idle
	if got := int64(arch.Result(&now)); got > 0 { //nolint:gosec // two's complement
		result = ptrace.Restart
	} else if got < 0 && result == ptrace.Restart {
		result = ptrace.Interrupted
	} else if got < 0 {
		result = ptrace.InterruptedTimed
	}
	arch.SetResult(&regs, -uint64(result))
	_ = c.t.sys.SetRegs(s.tid, &regs) // likewise
	_ = c.t.sys.Interrupt(s.tid)
	c.t.resume(s.tid, 0)
	c.drop(s.tid)
}
