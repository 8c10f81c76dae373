package kernel

import (
	"errors"
	"runtime"
	"slices"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ForkTraced starts a program like syscall.ForkExec with Ptrace, and waits until it has stopped
// before its first instruction. Unlike there, the child does not share our memory until then, so
// it can enter a time namespace without the feature TimeNamespaceAtExec. Of attr.Sys it heeds
// Setsid, Setpgid, AmbientCaps and PidFD. The child gets a seccomp filter, unless that is nil, just before
// execve(2). It keeps the limit of open files that Go has raised.
//
// Precondition: the caller is locked to its thread.
//
// Expected errors: the errno of the call that failed, in parent or child.
func ForkTraced(path string, argv []string, attr *syscall.ProcAttr, filter []unix.SockFilter) (_ int, err error) {
	var child childCalls
	defer child.pinned.Unpin()
	if err := child.plan(path, argv, attr, filter); err != nil {
		return 0, err
	}
	var all, mask unix.Sigset_t
	all.Val[0] = ^uint64(1 << (unix.SIGTRAP - 1)) // the child must not run Go's handlers, but stop at execve
	if err := unix.PthreadSigmask(unix.SIG_SETMASK, &all, &mask); err != nil {
		return 0, err
	}
	pidfd := new(int32)
	pid, errno := forkAndCall(child.calls, pin(&child, pidfd))
	_ = unix.PthreadSigmask(unix.SIG_SETMASK, &mask, nil) // as valid as before
	if errno != 0 {
		return 0, errno
	}
	if attr.Sys.PidFD != nil {
		*attr.Sys.PidFD = int(*pidfd)
	}
	defer func() {
		if err != nil || attr.Sys.PidFD == nil {
			_ = unix.Close(int(*pidfd)) // nothing is buffered
		}
	}()
	var status unix.WaitStatus
	_, err = unix.Wait4(pid, &status, unix.WALL, nil)
	switch {
	case err != nil:
	case status.Exited():
		return 0, unix.Errno(status.ExitStatus())
	case status.Signaled():
		return 0, unix.ESRCH
	default:
		err = New(nil).SetSigMask(pid, mask.Val[0])
	}
	if err != nil {
		return 0, errors.Join(err, unix.Kill(pid, unix.SIGKILL))
	}
	return pid, nil
}

// childCalls are the system calls of a forked child, which cannot use the Go runtime.
type childCalls struct {
	calls  [][4]uintptr // number and arguments
	pinned runtime.Pinner
}

func (c *childCalls) add(nr, a1, a2, a3 uintptr) {
	c.calls = append(c.calls, [4]uintptr{nr, a1, a2, a3})
}

// pin returns an address that stays valid.
func pin[T any](c *childCalls, p *T) uintptr {
	c.pinned.Pin(p)
	return uintptr(unsafe.Pointer(p))
}

func (c *childCalls) plan(path string, argv []string, attr *syscall.ProcAttr, filter []unix.SockFilter) error {
	header, sets := &unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, new([2]unix.CapUserData)
	names, err1 := syscall.SlicePtrFromStrings([]string{path, attr.Dir})
	args, err2 := syscall.SlicePtrFromStrings(argv)
	env, err3 := syscall.SlicePtrFromStrings(attr.Env)
	if err := errors.Join(err1, err2, err3, unix.Capget(header, &sets[0])); err != nil {
		return err
	}
	if attr.Sys.Setsid {
		c.add(unix.SYS_SETSID, 0, 0, 0)
	}
	if attr.Sys.Setpgid {
		c.add(unix.SYS_SETPGID, 0, 0, 0)
	}
	c.add(unix.SYS_CAPSET, pin(c, header), pin(c, sets), 0)
	for _, capability := range attr.Sys.AmbientCaps {
		sets[capability/32].Inheritable |= 1 << (capability % 32)
		c.add(unix.SYS_PRCTL, unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_RAISE, capability)
	}
	if attr.Dir != "" {
		c.add(unix.SYS_CHDIR, pin(c, names[1]), 0, 0)
	}
	c.renumber(attr.Files)
	c.add(unix.SYS_PTRACE, unix.PTRACE_TRACEME, 0, 0)
	if filter != nil {
		program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]} //nolint:gosec // 4096 instructions at most
		c.add(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW, pin(c, program))
	}
	c.add(unix.SYS_EXECVE, pin(c, names[0]), pin(c, &args[0]), pin(c, &env[0]))
	return nil
}

// renumber makes files the descriptors from 0 on, by way of numbers that none of them has or gets.
// As for syscall.ForkExec, -1 stands for a closed one.
func (c *childCalls) renumber(files []uintptr) {
	const closed = ^uintptr(0)
	files = append(slices.Clone(files), closed, closed, closed)[:max(len(files), 3)]
	var spare uintptr // a low one, as the last descriptor may be at the limit of open files
	for i, fd := range files {
		if fd == closed {
			continue
		}
		for slices.Contains(files, spare) || spare < uintptr(len(files)) && files[spare] != closed {
			spare++
		}
		c.add(unix.SYS_DUP3, fd, spare, unix.O_CLOEXEC)
		files[i] = spare
	}
	for i, fd := range files {
		if fd != closed {
			c.add(unix.SYS_DUP3, fd, uintptr(i), 0)
		}
	}
	for i, fd := range files {
		if fd == closed {
			c.add(unix.SYS_CLOSE_RANGE, uintptr(i), uintptr(i), 0)
		}
	}
}

// forkAndCall forks a child that makes the calls, and exits with the errno of the first that fails. The kernel stores
// a pidfd at the given address.
//
//go:nosplit
//go:norace
func forkAndCall(calls [][4]uintptr, pidfd uintptr) (int, unix.Errno) {
	pid, _, errno := syscall.RawSyscall6(unix.SYS_CLONE, unix.CLONE_PIDFD|uintptr(unix.SIGCHLD), 0, pidfd, 0, 0, 0)
	if pid != 0 || errno != 0 {
		return int(pid), errno
	}
	for i := 0; i < len(calls) && errno == 0; i++ {
		_, _, errno = syscall.RawSyscall6(calls[i][0], calls[i][1], calls[i][2], calls[i][3], 0, 0, 0)
	}
	for {
		_, _, _ = syscall.RawSyscall6(unix.SYS_EXIT_GROUP, uintptr(errno), 0, 0, 0, 0, 0)
	}
}
