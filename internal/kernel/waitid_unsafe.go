package kernel

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// childInfo is siginfo_t as waitid(2) fills it.
type childInfo struct {
	_      [4]int32
	pid    int32
	_      uint32
	status uint32
	_      [siginfoSize - 28]byte
}

func pollChildren(options int) (info childInfo, err error) {
	options |= unix.WNOHANG | unix.WALL
	_, _, errno := unix.RawSyscall6(unix.SYS_WAITID, unix.P_ALL, 0, uintptr(unsafe.Pointer(&info)), uintptr(options), 0, 0)
	if errno != 0 && errno != unix.ECHILD {
		return info, wrap("waitid", 0, errno)
	}
	return info, nil
}

// Waitable returns a child or tracee of this process for which wait4(2) has a status, or 0. The
// status stays there.
func Waitable() (pid int, err error) {
	info, err := pollChildren(unix.WEXITED | unix.WNOWAIT)
	return int(info.pid), err
}

// NextStop takes the status of a stopped tracee of the calling thread; tid is 0 if there is none.
// It never reaps.
func NextStop() (tid int, ws unix.WaitStatus, err error) {
	const stopped = 0x7f
	info, err := pollChildren(unix.WSTOPPED | unix.WNOTHREAD)
	return int(info.pid), unix.WaitStatus(info.status<<8 | stopped), err
}

// StayStopped leaves a seized thread in its group stop, until SIGCONT or Interrupt make it report again.
//
// Source: ptrace(2), PTRACE_LISTEN.
func (s *Sys) StayStopped(tid int) error {
	return s.do("ptrace listen", tid, func() error { return ptrace(unix.PTRACE_LISTEN, tid, 0, 0) })
}
