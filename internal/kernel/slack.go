package kernel

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// UsualSlack is the timer slack that a process has unless somebody chose another.
const UsualSlack = 50 * time.Microsecond

// SetTimerSlack lets the timers of all threads of this process be late by so much, and those of
// the threads and processes that it starts. It does nothing in a program that uses cgo.
//
// Source: PR_SET_TIMERSLACK(2const).
func SetTimerSlack(d time.Duration) {
	_, _, _ = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(d), 0) //nolint:gosec // positive
}
