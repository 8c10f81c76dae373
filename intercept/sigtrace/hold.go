package sigtrace

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Hold keeps a thread in a ptrace stop while the listener makes a call for it. It stands in for
// SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV: no handler runs, and no checkpoint is taken, between the
// effect of the call and its result. The stop cancels the notification, so a Hold must end with
// Return or Replay.
type Hold struct {
	t *Tracer
	call
	pid   int
	ended chan struct{}

	// The rest belongs to the tracer's thread.
	stopping chan<- error // set until the thread has stopped
	detach   bool         // it is traced only for this call
	replay   *replay
	seen     func(result int) // see Observe
}

// Hold stops a thread that waits in an announced call.
//
// Expected errors: unix.EINTR if the thread has left the call, which it will repeat; with all
// others, as when it has another tracer, it may still be waiting.
func (t *Tracer) Hold(tid int, nr uint64, args [6]uint64) (*Hold, error) {
	return t.hold(tid, nr, args, func() {})
}

// hold calls asked, on the tracer's thread, once the thread has been asked to stop.
func (t *Tracer) hold(tid int, nr uint64, args [6]uint64, asked func()) (*Hold, error) {
	st, err := procfs.ReadStatus(tid)
	if err != nil {
		return nil, err
	}
	stopped := make(chan error, 1)
	h := &Hold{t: t, call: call{tid: tid, nr: nr, args: args}, pid: st.Tgid, ended: make(chan struct{}), stopping: stopped}
	t.post(func() {
		if err := h.begin(); err != nil {
			stopped <- err
		} else {
			asked()
		}
	})
	// A thread that does not stop is not in the call any more.
	limit := time.AfterFunc(waitLimit, func() {
		t.post(func() {
			if t.holds[tid] == h && h.stopping != nil {
				h.abandon()
			}
		})
	})
	defer limit.Stop()
	if err := <-stopped; err != nil {
		return nil, err
	}
	return h, nil
}

// begin asks the thread to stop, and attaches to it if need be.
func (h *Hold) begin() error {
	t, p := h.t, h.t.moving[h.pid]
	if t.holds[h.tid] != nil { // that hold cancels this notification, too
		return unix.EINTR
	}
	if t.sys.Interrupt(h.tid) != nil {
		if p != nil && (p.lent || time.Now().Before(p.absent)) {
			return unix.EBUSY
		}
		if err := t.sys.Seize(h.tid, options); err != nil {
			return err
		}
		h.detach = p == nil
		_ = t.sys.Interrupt(h.tid)
	}
	if throttled := t.throttled[h.tid]; throttled != nil {
		throttled.expired = true
	}
	t.holds[h.tid], t.holdsUsed = h, true
	return nil
}

// takes handles a stop of the thread. It returns false if the hold is over, and the stop is an
// ordinary one.
func (h *Hold) takes(ws unix.WaitStatus) bool {
	regs, err := h.t.sys.GetRegs(h.tid)
	if err != nil {
		return true // killed
	}
	if h.replay != nil {
		return h.replayStopped(ws, &regs)
	}
	nr, args, interrupted := ptrace.InterruptedCall(&regs)
	asked := ws.StopSignal() == ptrace.CallStop || int(ws)>>16 == kernel.EventStop && ws.StopSignal() == unix.SIGTRAP
	if h.stopping == nil || !asked || !interrupted || nr != h.nr || args != h.args || h.t.moving[h.pid].leaves(h.tid) {
		h.abandon()
		return false
	}
	h.stopping <- nil
	h.stopping = nil
	return true
}

// Lasts reports whether the thread is still held, so that what was read under its id is its own.
func (h *Hold) Lasts() bool {
	select {
	case <-h.ended:
		return false
	default:
		return true
	}
}

// Return ends the call with errno, or with result if that is 0.
func (h *Hold) Return(result int, errno unix.Errno) {
	if errno != 0 {
		result = -int(errno)
	}
	h.resumeWith(func(regs *kernel.Regs) { arch.SetResult(regs, uint64(result)) })
}

// resumeWith changes the thread's registers, and lets it run.
func (h *Hold) resumeWith(change func(*kernel.Regs)) {
	h.t.post(func() {
		if regs, err := h.t.sys.GetRegs(h.tid); err == nil && h.Lasts() {
			change(&regs)
			_ = h.t.sys.SetRegs(h.tid, &regs)
			h.release()
		}
	})
}

// release ends the hold of a stopped thread, and lets it run.
func (h *Hold) release() {
	h.end()
	if h.detach {
		h.t.detach(h.tid)
	} else {
		h.t.resume(h.tid, 0)
	}
}

// abandon ends the hold of a thread that is not at the end of its call. Its process stays traced.
func (h *Hold) abandon() {
	h.end()
	if h.detach {
		h.t.move(h.pid)
	}
}

func (h *Hold) end() {
	delete(h.t.holds, h.tid)
	close(h.ended)
	if h.stopping != nil {
		h.stopping <- unix.EINTR
	}
	if h.replay != nil {
		h.replay.end()
	}
}
