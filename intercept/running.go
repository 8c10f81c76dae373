package intercept

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/sigtrace"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Running follows a call that continues, whose end the kernel does not report. Safe for concurrent use.
type Running struct {
	kernel.Announced
	calls answerer
	ran   atomic.Uint64 // 1 + the thread's processor time when it was first looked at, in ticks
}

// Follow makes p follow c.
func (p *Running) Follow(c *Call) { p.Announced, p.calls = c.Announced, c.calls.answerer }

// lookUpTicks is more processor time than it takes to find a file.
const lookUpTicks = 3

// HasLeft reports whether the thread is known to have returned from the call, or at least to have found its files.
// sleeps says that the call has found its files once it sleeps.
func (p *Running) HasLeft(sleeps bool) bool {
	if _, traced := p.calls.(*sigtrace.Calls); traced && p.calls.Waits(p.ID) { // the tracer has yet to resume it
		return false
	}
	tid := int(p.TID)
	st, err := procfs.ReadThreadStat(tid)
	if err != nil {
		return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESRCH)
	}
	ran := 1 + st.UserTicks + st.SystemTicks
	p.ran.CompareAndSwap(0, ran)
	switch {
	case ran >= p.ran.Load()+lookUpTicks, strings.IndexByte("ZXTt", st.State) >= 0, st.State == 'S' && sleeps:
		return true
	case st.State == 'R':
		return false
	}
	if now, err := os.ReadFile(procfs.Path(tid, "syscall")); err == nil && string(now) != "running\n" && !strings.HasPrefix(string(now), p.asInProc()) {
		return true
	}
	place, _ := os.ReadFile(procfs.Path(tid, "wchan")) // else it is not known
	// It repeats the call. In state D it may only be waiting for the listener's mutex, on its way into this one.
	return st.State == 'S' && strings.Contains(string(place), "seccomp")
}

// asInProc is the beginning of /proc/TID/syscall during the call.
func (p *Running) asInProc() string {
	return fmt.Sprintf("%d 0x%x 0x%x 0x%x 0x%x ", p.NR, p.Args[0], p.Args[1], p.Args[2], p.Args[3])
}
