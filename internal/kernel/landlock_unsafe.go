package kernel

import (
	"errors"
	"unsafe"

	"golang.org/x/sys/unix"
)

// MaxLandlock is how many times a thread can be confined by Landlock.
// Source: landlock(7).
const MaxLandlock = 16

// HasLandlock reports whether this kernel can confine programs by Landlock. It returns false only
// if the kernel explicitly says that it cannot.
func HasLandlock() bool {
	const version = 1 // LANDLOCK_CREATE_RULESET_VERSION
	_, _, errno := unix.RawSyscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, version)
	return errno != unix.ENOSYS && errno != unix.EOPNOTSUPP
}

// LandlockDepth counts how many times this program is confined by Landlock. No call reports that,
// so a temporary thread confines itself until the kernel refuses.
//
// Expected errors: EMFILE, ENOMEM; EPERM when something else forbids these calls.
func LandlockDepth() (depth int, err error) {
	err = onOwnThread(func() (err error) {
		depth, err = landlockDepth()
		return err
	})
	return depth, err
}

func landlockDepth() (int, error) {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, wrap("prctl", 0, err)
	}
	handled := uint64(1) // any right will do: this thread does not use it
	fd, _, errno := unix.RawSyscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&handled)), unsafe.Sizeof(handled), 0)
	if errno != 0 {
		return 0, wrap("landlock_create_ruleset", 0, errno)
	}
	defer func() { _ = unix.Close(int(fd)) }() // nothing is buffered
	for n := 0; ; n++ {
		_, _, errno := unix.RawSyscall(unix.SYS_LANDLOCK_RESTRICT_SELF, fd, 0, 0)
		switch {
		case errors.Is(errno, unix.E2BIG):
			return MaxLandlock - n, nil
		case errno != 0:
			return 0, wrap("landlock_restrict_self", 0, errno)
		case n == MaxLandlock:
			return 0, wrap("landlock_restrict_self", 0, unix.EINVAL) // the kernel allows more layers than documented
		}
	}
}
