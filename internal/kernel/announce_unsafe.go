package kernel

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Announced is a system call that a thread is about to make, and that waits for an answer.
// Source: struct seccomp_notif, linux/seccomp.h.
type Announced struct {
	ID   uint64 // of this call, never used twice
	TID  uint32 // of the thread, in the pid namespace of the receiver
	_    uint32
	NR   int32 // number of the call
	_    uint32
	PC   uint64 // behind the instruction of the call
	Args [6]uint64
}

// Announcer receives the calls that a filter announces. Safe for concurrent use.
type Announcer struct {
	fd            int
	interruptible bool
	tune          sync.Once
}

// Interruptible reports whether signals and stops also interrupt calls that have been received, as
// without the feature WaitKillable. An answer may then be lost even though it was accepted.
func (a *Announcer) Interruptible() bool { return a.interruptible }

// Announce gives this thread, and whatever it starts from now on, a filter that may announce calls
// (SECCOMP_RET_USER_NOTIF). Once a call has been received, only SIGKILL interrupts its wait for
// the answer, unless the Announcer is Interruptible. Before that, signals interrupt it. The filter
// cannot be removed, and no other Announcer can be installed under it until this one is closed: a program
// that tries gets EBUSY.
//
// Precondition: as for HideUnsavable; the caller is locked to its thread, and another thread
// receives: this thread's own calls are announced, too.
//
// Expected errors: as HideUnsavable; those of CanListen.
//
// Source: seccomp_unotify(2).
func Announce(filter []unix.SockFilter) (*Announcer, error) {
	if err := CanListen(); err != nil {
		return nil, err
	}
	fd, err := listen(filter, ListenerFlags())
	if err != nil {
		return nil, err
	}
	return Listener(fd), nil
}

// ListenerFlags are the flags of seccomp(2) with which Announce installs a filter.
func ListenerFlags() uintptr {
	const always = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	if WaitKillable.Available() {
		return always | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	}
	return always
}

// Listener returns the Announcer for the descriptor of a filter that was installed with ListenerFlags.
func Listener(fd int) *Announcer { return &Announcer{fd: fd, interruptible: !WaitKillable.Available()} }

// FD returns the descriptor, for poll(2) and close(2). Once it is closed, announced calls fail with ENOSYS.
func (a *Announcer) FD() int { return a.fd }

// FilterBytes returns a filter as it is in memory.
func FilterBytes(filter []unix.SockFilter) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(&filter[0])), len(filter)*unix.SizeofSockFilter)
}

// listen gives this thread a filter and returns the descriptor of its listener.
func listen(filter []unix.SockFilter, flags uintptr) (int, error) {
	prog := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]} //nolint:gosec // a program of the kernel has 4096 instructions at most
	flags |= unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	fd, _, errno := unix.RawSyscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&prog)))
	if errno != 0 {
		return -1, wrap("seccomp", 0, errno)
	}
	return int(fd), nil
}

// syncWakeUp makes the kernel run the receiver of a call on the caller's processor.
func syncWakeUp(listener int) error {
	return unix.IoctlSetInt(listener, unix.SECCOMP_IOCTL_NOTIF_SET_FLAGS, unix.SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)
}

// Next waits for a call. Every one has to be answered, by GoOn or Answer.
//
// Expected errors: ErrGone if a signal has interrupted the call first; those of a closed Announcer.
func (a *Announcer) Next(c *Announced) error {
	a.tune.Do(func() {
		if !SeccompSyncWakeUp.Disabled() {
			_ = syncWakeUp(a.fd) // older kernels just wake the receiver
		}
	})
	*c = Announced{} // the kernel wants zeros
	err := ioctlPtr(a.fd, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(c))
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.EINTR), errors.Is(err, unix.ENOENT):
		return ErrGone
	}
	return wrap("receive a call", 0, err)
}

// AwaitCalls polls listeners until one has an event or a signal arrives. Calls come in bursts, so at first the goroutine
// keeps its processor of the Go runtime: giving it up and getting it back wakes other threads, which takes longer than
// most answers.
func AwaitCalls(listeners []unix.PollFd) {
	burst := unix.NsecToTimespec(int64(5 * time.Millisecond))
	n, _, _ := unix.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&listeners[0])), uintptr(len(listeners)), uintptr(unsafe.Pointer(&burst)), 0, 0, 0)
	if n == 0 {
		_, _ = unix.Poll(listeners, -1) // the caller repeats it
	}
}

// Waits reports whether the thread still waits for the answer. If it does, data read earlier under
// its thread id really belongs to that thread.
func (a *Announcer) Waits(id uint64) bool {
	_, errno := a.ioctl(unix.SECCOMP_IOCTL_NOTIF_ID_VALID, unsafe.Pointer(&id))
	return errno == 0
}

// ioctl repeats a request that a signal has interrupted. The kernel does not, and the request has had no effect.
func (a *Announcer) ioctl(request uintptr, arg unsafe.Pointer) (n uintptr, errno unix.Errno) {
	for errno = unix.EINTR; errno == unix.EINTR; {
		if request == unix.SECCOMP_IOCTL_NOTIF_ADDFD { // only this one sleeps
			n, _, errno = unix.Syscall(unix.SYS_IOCTL, uintptr(a.fd), request, uintptr(arg))
		} else {
			n, _, errno = unix.RawSyscall(unix.SYS_IOCTL, uintptr(a.fd), request, uintptr(arg))
		}
	}
	return n, errno
}

// reply is struct seccomp_notif_resp.
type reply struct {
	id    uint64
	val   int64
	errno int32
	flags uint32
}

// GoOn lets the thread make the call. It is not an error if the thread has been killed.
func (a *Announcer) GoOn(id uint64) error {
	return a.reply(reply{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE})
}

// Answer completes a call without making it, with the result val or an errno. It is not an error
// if the thread has been killed.
func (a *Announcer) Answer(id uint64, val int64, errno unix.Errno) error {
	return a.reply(reply{id: id, val: val, errno: -int32(errno)}) //nolint:gosec // below 4096
}

func (a *Announcer) reply(r reply) error {
	_, errno := a.ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&r))
	if errno == 0 || errno == unix.ENOENT {
		return nil
	}
	return wrap("answer a call", 0, errno)
}

// Give installs a new descriptor in the thread, the lowest free one, and returns its number. It
// shares the open file of our fd, which stays ours. The call keeps waiting: if it returned before
// fd is closed, the program could notice (IN_CLOSE_WRITE comes late, and the file cannot be
// executed yet). So SECCOMP_ADDFD_FLAG_SEND would be of no use.
//
// Expected errors: EMFILE; ErrGone when the thread has been killed or interrupted.
func (a *Announcer) Give(id uint64, fd int, closeOnExec bool) (int, error) {
	return a.give(id, fd, 0, 0, closeOnExec)
}

// GiveAs is Give with a number of our choice. A descriptor that has that number is closed.
//
// Expected errors: EBADF for a number above its RLIMIT_NOFILE; those of Give.
func (a *Announcer) GiveAs(id uint64, fd, number int, closeOnExec bool) error {
	_, err := a.give(id, fd, number, unix.SECCOMP_ADDFD_FLAG_SETFD, closeOnExec)
	return err
}

func (a *Announcer) give(id uint64, fd, number int, flags uint32, closeOnExec bool) (int, error) {
	add := struct { // struct seccomp_notif_addfd
		id                          uint64
		flags, src, newFD, newFlags uint32
	}{id: id, flags: flags, src: uint32(fd), newFD: uint32(number)} //nolint:gosec // descriptors
	if closeOnExec {
		add.newFlags = unix.O_CLOEXEC
	}
	n, errno := a.ioctl(unix.SECCOMP_IOCTL_NOTIF_ADDFD, unsafe.Pointer(&add))
	switch errno {
	case 0:
		return int(n), nil
	case unix.ENOENT, unix.ESRCH:
		return -1, fmt.Errorf("give a descriptor: %w", ErrGone)
	}
	return -1, wrap("give a descriptor", 0, errno)
}

// InheritsListener reports whether another program's seccomp listener is on this process's filters. Only one of them can
// have a listener.
func InheritsListener() bool {
	if mode, err := unix.PrctlRetInt(unix.PR_GET_SECCOMP, 0, 0, 0, 0); err == nil && mode == 0 {
		return false
	}
	result := make(chan error)
	go func() {
		runtime.LockOSThread()                               // the thread ends with the goroutine, and its filter with it
		_ = unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) // else the filter is refused
		listener, err := Announce([]unix.SockFilter{{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW}})
		if err == nil {
			err = unix.Close(listener.FD())
		}
		result <- err
	}()
	return errors.Is(<-result, unix.EBUSY)
}
