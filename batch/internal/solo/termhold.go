package solo

import (
	"os"
	"os/signal"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// termHold traces shells, and delivers all their signals at once except SIGTERM.
type termHold struct {
	sys    *kernel.Sys
	shells []int
	held   []int // stopped before the delivery of SIGTERM
}

// termPatience is how long SIGTERM is held back while the run is not known to end. A batch system does not signal
// the script and its steps at the same moment.
const termPatience = 2 * time.Second

// HoldTerm is a carry.Config.HoldTerm. It does nothing for a shell that cannot be traced.
func HoldTerm(shells []int, ending func() bool) (release func()) {
	stop, ready, done := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked: the end of the thread detaches what is left
		events := make(chan os.Signal, 1)
		signal.Notify(events, unix.SIGCHLD)
		defer signal.Stop(events)
		h := &termHold{sys: kernel.New(nil)}
		h.shells = slices.DeleteFunc(slices.Clone(shells), func(pid int) bool { return h.sys.Seize(pid, 0) != nil })
		close(ready)
		for recheck := (<-chan time.Time)(nil); ; {
			select {
			case <-events:
				if h.poll(); len(h.held) > 0 && recheck == nil {
					recheck = time.After(termPatience)
				}
			case <-recheck:
				if recheck = time.After(termPatience); !ending() {
					h.deliver(h.sys.Cont)
					recheck = nil
				}
			case <-stop:
				h.detach()
				return
			}
		}
	}()
	<-ready
	return func() {
		close(stop)
		<-done
	}
}

// poll resumes the shells that have stopped for anything but SIGTERM. A failed call means that one was killed.
func (h *termHold) poll() {
	h.shells = slices.DeleteFunc(h.shells, func(pid int) bool {
		for {
			ws, ok, err := h.sys.TryWait(pid)
			switch {
			case !ok:
				return err != nil
			case !ws.Stopped():
				return true
			case signalOf(ws) == unix.SIGTERM:
				h.held = append(h.held, pid)
			case signalOf(ws) == 0 && ws.StopSignal() != unix.SIGTRAP: // a group stop
				_ = h.sys.StayStopped(pid)
			default:
				_ = h.sys.Cont(pid, signalOf(ws))
			}
		}
	})
}

// signalOf returns the signal that a stopped tracee is about to get, or 0.
func signalOf(ws unix.WaitStatus) unix.Signal {
	if ws>>16 == unix.PTRACE_EVENT_STOP {
		return 0
	}
	return ws.StopSignal()
}

func (h *termHold) deliver(resume func(int, unix.Signal) error) {
	for _, pid := range h.held {
		_ = resume(pid, unix.SIGTERM) // it may have been killed
	}
	h.held = nil
}

func (h *termHold) detach() {
	h.shells = slices.DeleteFunc(h.shells, func(pid int) bool { return slices.Contains(h.held, pid) })
	h.deliver(h.sys.Detach)
	for _, pid := range h.shells {
		if h.sys.Interrupt(pid) != nil {
			continue
		}
		if ws, err := h.sys.WaitStop(pid, time.Now().Add(termPatience)); err == nil {
			_ = h.sys.Detach(pid, signalOf(ws)) // likewise
		}
	}
}
