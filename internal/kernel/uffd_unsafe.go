package kernel

import (
	"errors"
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Constants of linux/userfaultfd.h.
const (
	UffdUserModeOnly = 1 // flag of userfaultfd(2); needs no privilege

	uffdAPI                 = 0xaa
	uffdFeatureWPHugetlb    = 1 << 12
	uffdFeatureWPUnpopulate = 1 << 13
	uffdFeatureWPAsync      = 1 << 15
	uffdRegisterModeWP      = 1 << 1

	uffdioAPI      = 0xc018aa3f // _IOWR(0xAA, 0x3F, struct uffdio_api)
	uffdioRegister = 0xc020aa00 // _IOWR(0xAA, 0x00, struct uffdio_register)
	uffdioProtect  = 0xc018aa06 // _IOWR(0xAA, 0x06, struct uffdio_writeprotect)
)

type uffdioAPIArg struct{ api, features, ioctls uint64 }

type uffdioRegisterArg struct{ start, length, mode, ioctls uint64 }

// UffdInit makes fd, a new userfaultfd of process pid, track writes without
// stopping any thread (WP_ASYNC), writes to absent pages included.
//
// Expected errors: ErrNotSupported before Linux 6.7.
func (s *Sys) UffdInit(fd, pid int) error {
	if PagemapScan.Disabled() {
		return PagemapScan.Check()
	}
	arg := uffdioAPIArg{api: uffdAPI, features: uffdFeatureWPAsync | uffdFeatureWPUnpopulate | uffdFeatureWPHugetlb}
	err := s.do("uffd api", pid, func() error {
		return ioctlPtr(fd, uffdioAPI, unsafe.Pointer(&arg))
	})
	if isErrno(err, unix.EINVAL) {
		return fmt.Errorf("kernel: userfaultfd write tracking (Linux 6.7): %w", ErrNotSupported)
	}
	return err
}

// UffdRegister begins to track writes to r, which must lie in mappings that
// can be tracked.
//
// Expected errors: *Error with EINVAL (cannot be tracked), EBUSY (another
// userfaultfd has it).
func (s *Sys) UffdRegister(fd, pid int, r Range) error {
	arg := uffdioRegisterArg{start: r.Start, length: r.Len(), mode: uffdRegisterModeWP}
	return s.do("uffd register", pid, func() error {
		return ioctlPtr(fd, uffdioRegister, unsafe.Pointer(&arg))
	})
}

// UffdUnprotect makes the pages of r count as written.
//
// Expected errors: *Error with ENOENT (it is not registered), ESRCH.
func (s *Sys) UffdUnprotect(fd, pid int, r Range) error {
	arg := [3]uint64{r.Start, r.Len(), 0}
	return s.do("uffd unprotect", pid, func() error {
		return ioctlPtr(fd, uffdioProtect, unsafe.Pointer(&arg[0]))
	})
}

func ioctlPtr(fd int, req uintptr, arg unsafe.Pointer) error {
	return errorOf(unix.Syscall(unix.SYS_IOCTL, uintptr(fd), req, uintptr(arg)))
}

func isErrno(err error, errno unix.Errno) bool {
	var e *Error
	return errors.As(err, &e) && e.Errno == errno
}
