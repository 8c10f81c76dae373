package arch

import "golang.org/x/sys/unix"

// SleeperEnd ends a thread of CloneSleeper. The kernel never sends that signal, and no limit applies to it.
const SleeperEnd = unix.SIGSTKFLT

// CloneSleeper calls clone(2), and returns its raw result. The new thread waits for SleeperEnd, and exits. It uses no stack,
// so all signals must be blocked.
func CloneSleeper(flags uintptr) int
