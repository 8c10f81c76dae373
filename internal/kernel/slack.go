package kernel

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// UsualSlack is the default timer slack of a process.
const UsualSlack = 50 * time.Microsecond

// SetTimerSlack sets the timer slack to d for all threads of this process, and for the threads and
// processes that it starts. It does nothing in a program that uses cgo.
//
// Source: PR_SET_TIMERSLACK(2const).
func SetTimerSlack(d time.Duration) {
	_, _, _ = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(d), 0) //nolint:gosec // positive
}
