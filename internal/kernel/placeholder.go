package kernel

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
)

// Placeholder is a thread of this process that only occupies its id. The Go runtime does not know it, so it has no stack,
// and the failure to start one does not end the process.
type Placeholder int

// StartPlaceholder starts a Placeholder.
//
// Expected errors: EAGAIN.
func StartPlaceholder() (Placeholder, error) {
	const flags = unix.CLONE_VM | unix.CLONE_FS | unix.CLONE_FILES | unix.CLONE_SIGHAND | unix.CLONE_THREAD | unix.CLONE_SYSVSEM
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var all, before unix.Sigset_t
	all.Val[0] = ^uint64(0) // the new thread inherits the mask, and could run no handler
	if err := unix.PthreadSigmask(unix.SIG_SETMASK, &all, &before); err != nil {
		return 0, err
	}
	tid := arch.CloneSleeper(flags)
	_ = unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil) // it has just worked
	if tid < 0 {
		return 0, unix.Errno(-tid)
	}
	return Placeholder(tid), nil
}

// End ends the thread, which frees its id a moment later.
func (p Placeholder) End() { _ = unix.Tgkill(os.Getpid(), int(p), arch.SleeperEnd) } // it lives until then
