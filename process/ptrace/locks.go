package ptrace

import (
	"fmt"
	"math"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// LockHolder describes the holder of a lock that conflicts with want, or returns "" if there is
// none. fd is any descriptor of the file. Locks for which ours returns true do not count; nil
// means that none is ours. The file's locks do not change, except that a flock is tried, and
// released at once, unless ours returns true for want.
//
// Expected errors: those of fcntl(2) and flock(2).
func LockHolder(fd int, want procfs.Lock, ours func(l *procfs.Lock) bool) (string, error) {
	if want.Kind == procfs.LockFlock {
		return flockHolder(fd, want, ours)
	}
	for at := want.Start; ; {
		probe := unix.Flock_t{Type: unix.F_RDLCK, Start: at}
		if want.Write {
			probe.Type = unix.F_WRLCK
		}
		if want.End != math.MaxInt64 {
			probe.Len = want.End - at + 1
		}
		if err := unix.FcntlFlock(uintptr(fd), unix.F_OFD_GETLK, &probe); err != nil {
			return "", fmt.Errorf("ask for locks: %w", err)
		}
		if probe.Type == unix.F_UNLCK {
			return "", nil
		}
		found := procfs.Lock{Kind: procfs.LockPOSIX, Write: probe.Type == unix.F_WRLCK, PID: int(probe.Pid), Start: probe.Start, End: math.MaxInt64}
		if probe.Pid == -1 {
			found.Kind = procfs.LockOFD
		}
		if probe.Len > 0 {
			found.End = probe.Start + probe.Len - 1
		}
		if ours == nil || !ours(&found) {
			return holderName(&found), nil
		}
		if found.End >= want.End {
			return "", nil
		}
		at = found.End + 1
	}
}

// tryFlock reopens the file of fd, locks it without waiting, and releases the lock.
func tryFlock(fd, access, how int) error {
	own, err := unix.Open(procfs.OwnFD(fd), access|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return fmt.Errorf("open the locked file: %w", err)
	}
	defer func() { _ = unix.Close(own) }()
	return unix.Flock(own, how|unix.LOCK_NB)
}

// flockHolder tries the lock on an open file description of its own.
func flockHolder(fd int, want procfs.Lock, ours func(l *procfs.Lock) bool) (string, error) {
	if ours != nil && ours(&want) {
		return "", nil
	}
	how := unix.LOCK_SH
	if want.Write {
		how = unix.LOCK_EX
	}
	err := tryFlock(fd, unix.O_RDONLY, how)
	if err == unix.EBADF { //nolint:errorlint // an errno
		err = tryFlock(fd, unix.O_WRONLY, how) // NFS turns it into a byte-range lock, which needs write access
	}
	if err != unix.EWOULDBLOCK { //nolint:errorlint // an errno
		return "", err
	}
	all, err := procfs.Locks()
	if err != nil {
		return "", err
	}
	for i := range all {
		if l := &all[i]; l.Kind == procfs.LockFlock && l.Ino == want.Ino && !l.Blocked {
			return holderName(l), nil
		}
	}
	return "somebody whom this process cannot see", nil
}

func holderName(l *procfs.Lock) string {
	if l.PID > 0 {
		return "process " + strconv.Itoa(l.PID)
	}
	return "an open file of a process that cannot be told"
}
