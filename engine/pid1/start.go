package pid1

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Spec describes a process to start. Its descriptors are those passed with the Spec, numbered from
// 0; it inherits no others. It leads a process group of its own, so that kill(0, sig) does not
// reach init, and inherits no capability.
type Spec struct {
	PID    int      `json:"pid"`              // wanted, 0 = any
	Nearby bool     `json:"nearby,omitempty"` // when a thread has that number, the next free one will do
	Drawn  bool     `json:"drawn,omitempty"`  // an id of the node takes the place of PID, if one can be had
	Path   string   `json:"path"`
	Argv   []string `json:"argv"`
	Env    []string `json:"env"`
	Dir    string   `json:"dir"`
	Umask  int      `json:"umask"`          // -1: init's own
	CPUs   []int    `json:"cpus,omitempty"` // processors that it may run on; empty: those of init
	// Limits are resource limits by their number, capped at what init may grant; omitted ones are
	// inherited from init.
	Limits map[int]unix.Rlimit `json:"limits,omitempty"`
	// Numbers, ascending, are the numbers of the descriptors after the first three, if they leave gaps.
	Numbers []int `json:"numbers,omitempty"`
	// Session makes it lead a session of its own, too.
	Session bool `json:"session,omitempty"`
	// Stopped leaves the program stopped, as by SIGSTOP, before its first
	// instruction.
	Stopped bool `json:"stopped,omitempty"`
	// Seed gives it CAP_CHECKPOINT_RESTORE in the user namespace of init, to rebuild processes with
	// their pids.
	Seed bool `json:"seed,omitempty"`
}

// tries is how many numbers are tried, or how often the same one is.
const tries = 20

// tracing is the result of an Interception.
type tracing struct {
	filter []unix.SockFilter
	attach func(pid int) error
}

// start starts the process that the memory file fds[0] describes, with
// descriptors fds[1:]. The pidfd is the caller's.
func start(fds []int, hooks Hooks) (pid, pidfd int, err error) {
	if len(fds) == 0 {
		return 0, -1, errors.New("start: no description")
	}
	var s Spec
	if err = readFile(fds[0], &s); err != nil {
		return 0, -1, fmt.Errorf("start: read description: %w", err)
	}
	if st, err := os.Stat(s.Dir); err != nil {
		return 0, -1, fmt.Errorf("working directory: %w", err)
	} else if !st.IsDir() {
		return 0, -1, fmt.Errorf("working directory %s: %w", s.Dir, unix.ENOTDIR)
	}
	var traced tracing
	traced.filter, traced.attach = hooks.Intercept()
	if traced.filter != nil {
		if s.Limits, err = withOpenFiles(s.Limits); err != nil {
			return 0, -1, err
		}
	}
	if !s.Seed {
		undo, err := WithholdCapabilities()
		if err != nil {
			return 0, -1, err
		}
		defer undo()
	}
	for range tries {
		pid, pidfd, err = startOnce(&s, fds[1:], traced, hooks.DrawPID)
		if err != nil || s.PID == 0 || pid == s.PID {
			return pid, pidfd, err
		}
		if err := discard(pid, pidfd); err != nil {
			return 0, -1, err
		}
		if s.Nearby {
			s.PID++
		}
	}
	return 0, -1, fmt.Errorf("start: process number %d is taken", s.PID)
}

// readFile reads a memory file through a copy of the descriptor, which os.File may close.
func readFile(fd int, v any) error {
	dup, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 5)
	if err != nil {
		return err
	}
	f := os.NewFile(uintptr(dup), "memory file")
	defer func() { _ = f.Close() }() // read only
	return ReadMemoryFile(f, v)
}

// startOnce forks and executes once. The process is traced, and so stays stopped before its first
// instruction until its pid is known to be the wanted one. A process with another pid is returned
// still stopped. An id that it draws becomes the wanted one.
func startOnce(s *Spec, fds []int, traced tracing, draw func() int) (pid, pidfd int, err error) {
	var files []uintptr
	for i, fd := range fds {
		for k := i - 3; k >= 0 && k < len(s.Numbers) && len(files) < s.Numbers[k]; {
			files = append(files, ^uintptr(0)) // closed
		}
		files = append(files, uintptr(fd))
	}
	pidfd = -1
	attr := &syscall.ProcAttr{Dir: s.Dir, Env: s.Env, Files: files, Sys: &syscall.SysProcAttr{
		Setsid: s.Session, Setpgid: !s.Session, Ptrace: true, PidFD: &pidfd,
	}}
	if s.Seed {
		attr.Sys.AmbientCaps = []uintptr{unix.CAP_CHECKPOINT_RESTORE}
	}
	if s.Umask >= 0 {
		old := unix.Umask(s.Umask)
		defer unix.Umask(old)
	}
	undo, err := stackRoom(s.Limits)
	if err != nil {
		return 0, -1, err
	}
	defer undo()
	defer suspendGC()()
	if s.Drawn {
		s.PID = cmp.Or(draw(), s.PID)
	}
	if s.PID > 1 {
		if err := setNextPID(s.PID); err != nil {
			return 0, -1, fmt.Errorf("choose process number: %w", err)
		}
	}
	if pid, err = forkTraced(s.Path, s.Argv, attr, traced.filter); err != nil {
		return 0, -1, &os.PathError{Op: "execute", Path: s.Path, Err: err}
	}
	if s.PID != 0 && pid != s.PID {
		return pid, pidfd, nil
	}
	if err := errors.Join(bind(pid, s.CPUs), limit(pid, s.Limits)); err != nil {
		return 0, -1, errors.Join(err, discard(pid, pidfd))
	}
	if err := release(pid, s.Stopped, traced); err != nil {
		return 0, -1, errors.Join(fmt.Errorf("start: release %d: %w", pid, err), discard(pid, pidfd))
	}
	return pid, pidfd, nil
}

// release detaches from a new process.
func release(pid int, stopped bool, traced tracing) error {
	if stopped || traced.filter != nil { // pending until the process is released: it executes nothing
		if err := unix.Kill(pid, unix.SIGSTOP); err != nil {
			return err
		}
	}
	if err := unix.PtraceDetach(pid); err != nil || traced.filter == nil {
		return err
	}
	if err := traced.attach(pid); err != nil || stopped {
		return err
	}
	return unix.Kill(pid, unix.SIGCONT)
}

// forkTraced starts a traced process and waits for its stop. Go's children share our memory until
// they execute, and without kernel.TimeNamespaceAtExec such a child cannot have other clocks.
func forkTraced(path string, argv []string, attr *syscall.ProcAttr, filter []unix.SockFilter) (int, error) {
	if filter != nil || kernel.TimeNamespaceAtExec.Disabled() && hasClocksForChildren() {
		return kernel.ForkTraced(path, argv, attr, filter)
	}
	pid, err := syscall.ForkExec(path, argv, attr)
	if errors.Is(err, unix.EINVAL) && hasClocksForChildren() {
		return kernel.ForkTraced(path, argv, attr, nil)
	}
	if err != nil {
		return 0, err
	}
	var ws unix.WaitStatus
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		_, err = unix.Wait4(pid, &ws, unix.WALL, nil)
	}
	if err == nil && !ws.Stopped() {
		err = fmt.Errorf("process %d ended at once, status %#x", pid, uint32(ws))
	}
	if err != nil {
		return 0, errors.Join(err, unix.Close(*attr.Sys.PidFD))
	}
	return pid, nil
}

// suspendGC keeps the Go runtime from stopping the world. A forking thread cannot stop until the
// child has executed its program, and the child's calls may wait for a Handler's threads.
func suspendGC() (resume func()) {
	limit := debug.SetMemoryLimit(math.MaxInt64)
	percent := debug.SetGCPercent(-1) // waits for a collection that is under way
	return func() {
		debug.SetGCPercent(percent)
		debug.SetMemoryLimit(limit)
	}
}

// bind restricts a single-threaded process to the given processors.
func bind(pid int, cpus []int) error {
	if len(cpus) == 0 {
		return nil
	}
	var set unix.CPUSet
	for _, c := range cpus {
		set.Set(c)
	}
	if err := unix.SchedSetaffinity(pid, &set); err != nil {
		return fmt.Errorf("start: bind %d to processors %v: %w", pid, cpus, err)
	}
	return nil
}

// discard kills a child that is of no use and reaps it.
func discard(pid, pidfd int) error {
	err := unix.Kill(pid, unix.SIGKILL)
	var ws unix.WaitStatus
	for {
		_, werr := unix.Wait4(pid, &ws, unix.WALL, nil)
		if !errors.Is(werr, unix.EINTR) && (werr != nil || ws.Exited() || ws.Signaled()) {
			break
		}
	}
	return errors.Join(err, unix.Close(pidfd))
}
