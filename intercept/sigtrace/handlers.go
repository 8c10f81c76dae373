package sigtrace

import (
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Synchronous lists the signals that a thread causes itself, so that they do not arrive while it
// waits. Nearly every MPI has handlers for them.
func Synchronous() []unix.Signal {
	return []unix.Signal{unix.SIGILL, unix.SIGTRAP, unix.SIGABRT, unix.SIGBUS, unix.SIGFPE, unix.SIGSEGV, unix.SIGSYS}
}

const sigIgn, saRestart = 1, 0x10000000

// Interrupts reports whether the process of thread tid must be traced once it has this action.
func Interrupts(tid int, sig unix.Signal, handler, flags uint64) bool {
	return handler > sigIgn && flags&saRestart == 0 && !slices.Contains(Synchronous(), sig) && (sig != unix.SIGHUP || !inUCX(tid, handler))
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
