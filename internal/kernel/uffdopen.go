package kernel

import "golang.org/x/sys/unix"

// UffdOpen makes a userfaultfd of the calling process, of the kind that needs no
// privilege, to find out whether the kernel has them. The ranks' own are made by
// injection.
//
// Expected errors: *Error with ENOSYS (built without), EPERM (forbidden, as by
// a seccomp filter). Source: userfaultfd(2).
func (s *Sys) UffdOpen() (int, error) {
	return s.getFD("userfaultfd", 0, func() (int, error) {
		return resultOf(unix.Syscall(unix.SYS_USERFAULTFD, unix.O_CLOEXEC|unix.O_NONBLOCK|UffdUserModeOnly, 0, 0))
	})
}
