package pid1

import (
	"errors"
	"fmt"
	"maps"
	"syscall"

	"golang.org/x/sys/unix"
)

// stackRoom gives this process the soft stack limit that a program is to have: the kernel places
// the program's mappings by that limit at exec. undo restores the old limit.
func stackRoom(all map[int]unix.Rlimit) (undo func(), err error) {
	want, ok := all[unix.RLIMIT_STACK]
	if !ok {
		return func() {}, nil
	}
	var own unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_STACK, &own); err != nil {
		return nil, fmt.Errorf("start: stack: %w", err)
	}
	if err := unix.Setrlimit(unix.RLIMIT_STACK, &unix.Rlimit{Cur: min(want.Cur, own.Max), Max: own.Max}); err != nil {
		return nil, fmt.Errorf("start: stack: %w", err)
	}
	return func() { _ = unix.Setrlimit(unix.RLIMIT_STACK, &own) }, nil // we had this limit before
}

// limit sets resource limits of a process, as far as its hard limits allow.
func limit(pid int, all map[int]unix.Rlimit) error {
	for resource, want := range all {
		var has unix.Rlimit
		err := unix.Prlimit(pid, resource, nil, &has)
		if err == nil {
			hard := min(want.Max, has.Max)
			err = unix.Prlimit(pid, resource, &unix.Rlimit{Cur: min(want.Cur, hard), Max: hard}, nil)
		}
		if err != nil {
			return fmt.Errorf("start: limit resource %d of %d: %w", resource, pid, err)
		}
	}
	return nil
}

// withOpenFiles adds the limit of open files with which init was started, unless all has one. Go has raised it since, and
// shows the old one only to its children.
func withOpenFiles(all map[int]unix.Rlimit) (map[int]unix.Rlimit, error) {
	if _, ok := all[unix.RLIMIT_NOFILE]; ok {
		return all, nil
	}
	var files unix.Rlimit
	pidfd := -1
	pid, err := forkTraced("/proc/self/exe", []string{"lam-limits"}, &syscall.ProcAttr{Sys: &syscall.SysProcAttr{Ptrace: true, PidFD: &pidfd}}, nil)
	if err == nil {
		err = errors.Join(unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &files), discard(pid, pidfd))
	}
	if err != nil {
		return nil, fmt.Errorf("start: limit of open files: %w", err)
	}
	with := map[int]unix.Rlimit{unix.RLIMIT_NOFILE: files}
	maps.Copy(with, all)
	return with, nil
}
