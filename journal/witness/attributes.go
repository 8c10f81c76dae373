package witness

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/journal"
)

func (r *request) truncate(at []journal.At) (int, error) {
	var limit unix.Rlimit
	size := int64(r.Args[1])                                                                                                                        //nolint:gosec // as the kernel takes it
	if err := unix.Prlimit(int(r.TID), unix.RLIMIT_FSIZE, nil, &limit); err != nil || limit.Cur != unix.RLIM_INFINITY && uint64(size) > limit.Cur { //nolint:gosec // a wrong one is refused anyway
		return none, errHarmless // the process gets a signal for it
	}
	return none, r.files.Truncate(at[0], size)
}

func (r *request) chmod(at []journal.At) (int, error) {
	flags := 0
	if r.NR == unix.SYS_FCHMODAT2 {
		flags = r.arg(3)
	}
	return none, r.files.Chmod(at[0], uint32(r.Args[r.last()]), flags) //nolint:gosec // as the kernel takes it
}

func (r *request) chown(at []journal.At) (int, error) {
	flags, uid := 0, r.last()
	switch r.NR {
	case arch.SysLchown:
		flags = unix.AT_SYMLINK_NOFOLLOW
	case unix.SYS_FCHOWNAT:
		flags = r.arg(4)
	}
	return none, r.files.Chown(at[0], r.arg(uid), r.arg(uid+1), flags)
}

// utimes takes the times in the format of each call: seconds alone, with microseconds, or with nanoseconds.
func (r *request) utimes(at []journal.At) (int, error) {
	flags, arg := 0, r.last()
	if r.NR == unix.SYS_UTIMENSAT {
		flags = r.arg(3)
	}
	if r.Args[arg] == 0 { // now
		return none, r.files.Utimes(at[0], nil, flags)
	}
	var t [4]uint64
	n, fraction := 4, int64(1000)
	switch r.NR {
	case arch.SysUtime:
		n = 2
	case unix.SYS_UTIMENSAT:
		fraction = 1
	}
	if r.words(arg, t[:n]) != nil {
		return none, errHarmless // EFAULT
	}
	if n == 2 {
		t[1], t[2] = 0, t[1]
	}
	if fraction > 1 && max(t[1], t[3]) >= 1e6 {
		return none, errHarmless // EINVAL
	}
	times := []unix.Timespec{{Sec: int64(t[0]), Nsec: int64(t[1]) * fraction}, {Sec: int64(t[2]), Nsec: int64(t[3]) * fraction}} //nolint:gosec // as the kernel takes them
	return none, r.files.Utimes(at[0], times, flags)
}

func (r *request) xattr(at []journal.At) (int, error) {
	flags, name := 0, r.text(1)
	if r.NR == unix.SYS_LSETXATTR || r.NR == unix.SYS_LREMOVEXATTR {
		flags = unix.AT_SYMLINK_NOFOLLOW
	}
	if r.err != nil {
		return none, errHarmless
	}
	if r.NR == unix.SYS_REMOVEXATTR || r.NR == unix.SYS_LREMOVEXATTR {
		return none, r.files.Removexattr(at[0], name, flags)
	}
	const most = 64 << 10 // XATTR_SIZE_MAX, linux/limits.h
	if r.Args[3] > most {
		return none, errHarmless
	}
	value := make([]byte, r.Args[3])
	if r.read(r.Args[2], value) != nil {
		return none, errHarmless
	}
	return none, r.files.Setxattr(at[0], name, value, r.arg(4), flags)
}
