package kernel

import (
	"errors"
	"math"

	"golang.org/x/sys/unix"
)

// Registration is an entry of an epoll set.
type Registration struct {
	Number int // at registration: the kernel keys entries by number and file
	Events uint32
	Data   uint64
}

// EpollAdd registers our descriptor fd in the epoll set ep under the number
// r.Number. That number may be in use here, so a thread with a table of
// descriptors of its own makes the call. Nothing is open in that table when
// EpollAdd returns.
//
// Expected errors: *Error with those of epoll_ctl(2); EBADF when the number is
// above our limit.
func (s *Sys) EpollAdd(ep, fd int, r Registration) error {
	return s.do("epoll_ctl add", 0, func() error {
		return onOwnThread(func() error {
			if err := unix.Unshare(unix.CLONE_FILES); err != nil {
				return err
			}
			return errors.Join(epollAdd(ep, fd, r), unix.CloseRange(0, math.MaxUint32, 0))
		})
	})
}

// epollAdd duplicates fd to descriptor r.Number of the calling thread, replacing any descriptor
// with that number, and registers it.
func epollAdd(ep, fd int, r Registration) error {
	ep, err := unix.FcntlInt(uintptr(ep), unix.F_DUPFD_CLOEXEC, r.Number+1) // ep itself may have that number
	if err != nil {
		return err
	}
	if fd != r.Number {
		if err := unix.Dup3(fd, r.Number, unix.O_CLOEXEC); err != nil {
			return err
		}
	}
	ev := unix.EpollEvent{Events: r.Events, Fd: int32(r.Data), Pad: int32(r.Data >> 32)} //nolint:gosec // two halves
	return unix.EpollCtl(ep, unix.EPOLL_CTL_ADD, r.Number, &ev)
}
