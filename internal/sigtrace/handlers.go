package sigtrace

import (
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// synchronous lists the signals that a thread causes itself, so that they do not arrive while it
// waits. Nearly every MPI has handlers for them.
func synchronous() []unix.Signal {
	return []unix.Signal{unix.SIGILL, unix.SIGTRAP, unix.SIGABRT, unix.SIGBUS, unix.SIGFPE, unix.SIGSEGV, unix.SIGSYS}
}

// Uninteresting lists the signals about which Interrupts need not be asked.
func Uninteresting() []unix.Signal {
	return slices.DeleteFunc(synchronous(), func(sig unix.Signal) bool { return sig == unix.SIGFPE })
}

const sigIgn, saRestart = 1, 0x10000000

// Interrupts reports whether the process of thread tid must be traced once it has this action.
func Interrupts(tid int, sig unix.Signal, handler, flags uint64) bool {
	return runsScripts(tid, sig, handler) ||
		handler > sigIgn && flags&saRestart == 0 && !slices.Contains(synchronous(), sig) && (sig != unix.SIGHUP || !inUCX(tid, handler))
}

// runsScripts recognises the interpreters that execStop needs traced, and that have no such handler before their first
// command. Each is known by an action that it sets at its start, and that a restart sets again.
func runsScripts(tid int, sig unix.Signal, handler uint64) bool {
	switch {
	case sig == unix.SIGCHLD && handler > sigIgn:
		return slices.Contains([]string{"bash", "make"}, filepath.Base(executableOf(tid)))
	case sig == unix.SIGFPE && handler == sigIgn:
		return strings.HasPrefix(filepath.Base(executableOf(tid)), "perl")
	}
	return false
}

// inUCX reports whether addr is in UCX, which catches SIGHUP in every rank to turn its debug log on
// (UCX_DEBUG_SIGNO). That is not worth locking debuggers out of all ranks.
func inUCX(tid int, addr uint64) bool {
	maps, err := procfs.Maps(tid)
	return err == nil && slices.ContainsFunc(maps, func(m procfs.Map) bool {
		return m.Contains(addr) && strings.HasPrefix(filepath.Base(m.Path), "libucs.so")
	})
}

// ignores reports whether the kernel would have discarded sig if the thread were not traced.
func ignores(st *procfs.Status, sig unix.Signal) bool {
	byDefault := sig == unix.SIGCHLD || sig == unix.SIGCONT || sig == unix.SIGURG || sig == unix.SIGWINCH
	bit := uint64(1) << (sig - 1)
	return st.SigIgn&bit != 0 || byDefault && st.SigCgt&bit == 0
}
