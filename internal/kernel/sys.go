package kernel

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
)

// Hook is asked before a kernel call named op about process or thread pid. A
// non-zero answer makes the call fail with that errno without being made.
// Hooks are for tests; they run on the calling goroutine.
type Hook func(op string, pid int) unix.Errno

// Sys makes kernel calls. The nil *Sys makes them without a hook.
type Sys struct {
	hook  Hook
	polls bool
}

// New returns a Sys that asks hook, when it is not nil, before every call.
func New(hook Hook) *Sys { return &Sys{hook: hook} }

// Polling returns a Sys for periodic tasks, whose calls are no progress.
func Polling() *Sys { return &Sys{polls: true} }

// Check asks the hook about an operation that is not a method of Sys, such as
// a system call that a tracer is about to inject.
//
// Expected errors: *Error with the hook's errno.
func (s *Sys) Check(op string, pid int) error {
	if s == nil || s.hook == nil {
		return nil
	}
	if errno := s.hook(op, pid); errno != 0 {
		return &Error{Op: op, PID: pid, Errno: errno}
	}
	return nil
}

// do asks the hook, makes the call and wraps its error.
func (s *Sys) do(op string, pid int, call func() error) error {
	if err := s.Check(op, pid); err != nil {
		return err
	}
	return ended(s, op, pid, call())
}

// get is do for a call that returns a value.
func get[T any](s *Sys, op string, pid int, call func() (T, error)) (v T, err error) {
	if err := s.Check(op, pid); err != nil {
		return v, err
	}
	v, err = call()
	return v, ended(s, op, pid, err)
}

// ended wraps the error of a call. Its success is progress if a step makes such a call for each thread,
// descriptor or mapping, and no loop polls with it.
func ended(s *Sys, op string, pid int, err error) error {
	if err != nil {
		return wrap(op, pid, err)
	}
	switch op {
	case "ptrace getregs", "ptrace setregs", "ptrace detach", "ptrace getregset xstate", "pidfd_getfd", "kcmp",
		"getsockname", "setsockopt", "bind", "epoll_ctl add",
		"pread /proc/pid/mem", "pwrite /proc/pid/mem", "uffd register":
		progressed(s)
	}
	return nil
}

func progressed(s *Sys) {
	if s == nil || !s.polls {
		progress.Made()
	}
}

// getFD is get for a call that returns a descriptor, which is -1 after an error.
func (s *Sys) getFD(op string, pid int, call func() (int, error)) (int, error) {
	fd, err := get(s, op, pid, call)
	if err != nil {
		return -1, err
	}
	return fd, nil
}
