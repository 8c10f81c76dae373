package kernel

import (
	"bytes"
	"errors"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// PidfdOpen returns a descriptor that stands for process pid, for pidfd_send_signal(2) and AwaitEnd. Without the
// feature Pidfd it is the directory in /proc. The caller closes it.
//
// Expected errors: *Error with ESRCH. Source: pidfd_open(2).
func (s *Sys) PidfdOpen(pid int) (int, error) {
	return s.getFD("pidfd_open", pid, func() (int, error) {
		if Pidfd.Available() {
			return unix.PidfdOpen(pid, 0)
		}
		fd, err := unix.Open("/proc/"+strconv.Itoa(pid), unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if errors.Is(err, unix.ENOENT) {
			err = unix.ESRCH
		}
		return fd, err
	})
}

// AwaitEnd reports whether all threads of a process have ended, and waits at most limit for that. pidfd is of PidfdOpen.
func AwaitEnd(pidfd int, limit time.Duration) bool {
	if Pidfd.Available() {
		ready, err := New(nil).Poll(pidfd, unix.POLLIN, int(limit.Milliseconds()))
		return err == nil && ready != 0
	}
	for end := time.Now().Add(limit); !hasEnded(pidfd); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// hasEnded looks at the directory of a process in /proc. Its first thread may be a zombie while others run.
func hasEnded(dir int) bool {
	status, err := os.ReadFile("/proc/self/fd/" + strconv.Itoa(dir) + "/status")
	return errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOENT) ||
		bytes.Contains(status, []byte("\nState:\tZ")) && bytes.Contains(status, []byte("\nThreads:\t1\n"))
}

// PidfdGetfd duplicates descriptor fd of the process behind pidfd into ours:
// both share one open file description. The copy is close-on-exec; the caller
// closes it.
//
// Expected errors: *Error with EBADF (no such descriptor there), EPERM; ENOSYS without the feature Pidfd, where
// ptrace.Dup works. Source: pidfd_getfd(2), Linux 5.6.
func (s *Sys) PidfdGetfd(pidfd, pid, fd int) (int, error) {
	return s.getFD("pidfd_getfd", pid, func() (int, error) {
		if !Pidfd.Available() {
			return -1, unix.ENOSYS
		}
		return unix.PidfdGetfd(pidfd, fd, 0)
	})
}

// Terminal opens the terminal that belongs to the master of a pseudo-terminal.
// With O_PATH the terminal's state does not change. The caller closes the
// descriptor, which is close-on-exec.
//
// Expected errors: *Error with EIO while it is locked.
// Source: ioctl_tty(2), TIOCGPTPEER, Linux 4.13.
func (s *Sys) Terminal(master, flags int) (int, error) {
	return s.getFD("ioctl tiocgptpeer", 0, func() (int, error) {
		// O_CLOEXEC would stay with the file: /proc/PID/fdinfo would then show it for every
		// descriptor of the file.
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
		fd, err := resultOf(unix.Syscall(unix.SYS_IOCTL, uintptr(master), unix.TIOCGPTPEER, uintptr(flags&^unix.O_CLOEXEC|unix.O_NOCTTY)))
		if err == nil {
			unix.CloseOnExec(fd)
		}
		return fd, err
	})
}

// Reopen reopens the file behind our descriptor fd: the new descriptor, which is close-on-exec,
// has an offset and flags of its own. The caller closes it.
//
// Expected errors: *Error with EACCES, EPERM (sealed), EMFILE and others of
// open(2).
func (s *Sys) Reopen(fd, flags int) (int, error) {
	return s.getFD("open", os.Getpid(), func() (int, error) { return unix.Open("/proc/self/fd/"+strconv.Itoa(fd), flags|unix.O_CLOEXEC, 0) })
}

// WriteForce stores buf at addr of process pid through /proc/PID/mem opened as
// mem, also where the pages are read-only (FOLL_FORCE). It is slower than
// WriteMem.
//
// Expected errors: *Error with EIO or EFAULT where nothing is mapped.
func (s *Sys) WriteForce(mem *os.File, pid int, addr uint64, buf []byte) error {
	return s.do("pwrite /proc/pid/mem", pid, func() error { return transferAll(unix.Pwrite, mem, addr, buf) })
}

// ReadForce is the inverse of WriteForce: it fills buf, also from pages
// without PROT_READ.
func (s *Sys) ReadForce(mem *os.File, pid int, addr uint64, buf []byte) error {
	return s.do("pread /proc/pid/mem", pid, func() error { return transferAll(unix.Pread, mem, addr, buf) })
}

func transferAll(call func(int, []byte, int64) (int, error), mem *os.File, addr uint64, buf []byte) error {
	for len(buf) > 0 {
		n, err := call(int(mem.Fd()), buf, int64(addr))
		if err != nil {
			return err
		}
		if n == 0 {
			return unix.EIO
		}
		buf, addr = buf[n:], addr+uint64(n)
	}
	return nil
}

// DupFrom is PidfdGetfd for a caller that has no pidfd.
func (s *Sys) DupFrom(pid, fd int) (int, error) {
	fds, err := DupAll(s, pid, []int{fd})
	if err != nil {
		return -1, err
	}
	return fds[0], nil
}

// DupAll is DupFrom for several descriptors. After an error it returns those before it.
func DupAll(s *Sys, pid int, nums []int) (fds []int, err error) {
	pidfd, err := s.PidfdOpen(pid)
	if err != nil {
		return nil, err
	}
	defer unix.Close(pidfd)
	for _, num := range nums {
		fd, err := s.PidfdGetfd(pidfd, pid, num)
		if err != nil {
			return fds, err
		}
		fds = append(fds, fd)
	}
	return fds, nil
}
