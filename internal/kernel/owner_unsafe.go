package kernel

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// FileOwner is struct f_owner_ex: who gets the signals of an open file. The zero value is nobody.
type FileOwner struct{ Type, ID int32 }

// SwapOwner sets the owner of an open file, and returns the previous one. Source: fcntl(2), F_SETOWN_EX.
func (s *Sys) SwapOwner(fd int, to FileOwner) (was FileOwner, err error) {
	err = s.do("fcntl F_SETOWN_EX", 0, func() error {
		_, _, errno := unix.Syscall(unix.SYS_FCNTL, uintptr(fd), unix.F_GETOWN_EX, uintptr(unsafe.Pointer(&was)))
		if errno == 0 {
			_, _, errno = unix.Syscall(unix.SYS_FCNTL, uintptr(fd), unix.F_SETOWN_EX, uintptr(unsafe.Pointer(&to)))
		}
		if errno != 0 {
			return errno
		}
		return nil
	})
	return was, err
}
