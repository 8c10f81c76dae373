package witness

import (
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/process/ptrace"
)

// announced lists the calls that change files, or begin to, whatever their arguments are.
// Reads and writes are not among them: a file is noted before it is opened for writing, or gets
// a descriptor of callsOnSeen.
func announced() []uint32 {
	return []uint32{
		unix.SYS_OPENAT2, arch.SysCreat, // openat2 has its flags in memory
		arch.SysRename, unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2,
		arch.SysUnlink, unix.SYS_UNLINKAT, arch.SysRmdir,
		arch.SysLink, unix.SYS_LINKAT, arch.SysSymlink, unix.SYS_SYMLINKAT,
		arch.SysMkdir, unix.SYS_MKDIRAT, arch.SysMknod, unix.SYS_MKNODAT, unix.SYS_BIND,
		unix.SYS_TRUNCATE, unix.SYS_FTRUNCATE, unix.SYS_FALLOCATE,
		arch.SysChmod, unix.SYS_FCHMOD, unix.SYS_FCHMODAT, unix.SYS_FCHMODAT2,
		arch.SysChown, arch.SysLchown, unix.SYS_FCHOWN, unix.SYS_FCHOWNAT,
		arch.SysUtime, arch.SysUtimes, arch.SysFutimesat, unix.SYS_UTIMENSAT,
		unix.SYS_SETXATTR, unix.SYS_LSETXATTR, unix.SYS_FSETXATTR, unix.SYS_SETXATTRAT,
		unix.SYS_REMOVEXATTR, unix.SYS_LREMOVEXATTR, unix.SYS_FREMOVEXATTR, unix.SYS_REMOVEXATTRAT,
		unix.SYS_IO_SUBMIT, // has its descriptors in memory
	}
}

// changing are the flags with which an open can change something.
const changing = unix.O_ACCMODE | unix.O_CREAT | unix.O_TRUNC

// unread are the flags of an open that reads no file.
const unread = unix.O_PATH | unix.O_DIRECTORY

// seenRules announce the calls of callsOnSeen for a run of descriptor numbers.
func seenRules(first, last int) (all []intercept.Rule) {
	calls := callsOnSeen()
	for _, nr := range slices.Sorted(maps.Keys(calls)) {
		from, to := intercept.AtLeast(calls[nr].arg, uint32(first)), intercept.AtMost(calls[nr].arg, uint32(last))
		switch nr {
		case unix.SYS_FTRUNCATE, unix.SYS_FALLOCATE: // always
		case unix.SYS_MMAP: // MAP_SHARED_VALIDATE has that bit, too
			all = append(all, intercept.On(nr, from, to, intercept.Has(3, unix.MAP_SHARED)))
		case unix.SYS_FCNTL:
			all = append(all, intercept.On(nr, from, to, intercept.Is(1, unix.F_DUPFD)), intercept.On(nr, from, to, intercept.Is(1, unix.F_DUPFD_CLOEXEC)))
		default:
			all = append(all, intercept.On(nr, from, to))
		}
	}
	return all
}

// Rules returns those of the journal, with the most frequent calls first.
func (h fileHandler) Rules() []intercept.Rule {
	on, has, lacks := intercept.On, intercept.Has, intercept.Lacks
	all := append(seenRules(intercept.FirstWatched, intercept.LastWatched),
		on(unix.SYS_OPENAT, lacks(2, unread)), on(unix.SYS_OPENAT, has(2, changing)),
		on(arch.SysOpen, lacks(1, unread)), on(arch.SysOpen, has(1, changing)),
		on(unix.SYS_GETDENTS64),
		// Without O_APPEND a program may change what it could only add to before.
		on(unix.SYS_FCNTL, intercept.Is(1, unix.F_SETFL), lacks(2, unix.O_APPEND)),
		// sendmsg may pass a descriptor. Libraries that send messages with it suppress SIGPIPE.
		on(unix.SYS_SENDMSG, lacks(2, unix.MSG_NOSIGNAL)),
		// Landlock changes no file, but what the caller may do to them.
		on(unix.SYS_LANDLOCK_RESTRICT_SELF, intercept.IsNot(2, ptrace.LandlockTrial)),
		// Other jobs must know of the directories and lock files that this one needs.
		on(unix.SYS_CHDIR), on(unix.SYS_FLOCK, lacks(1, unix.LOCK_UN)),
		on(unix.SYS_PIDFD_GETFD)) // another process may watch other numbers
	all = slices.Concat(intercept.Frequent(all...), h.w.relay.listRules(), h.w.seeks.listRules())
	for _, nr := range announced() {
		all = append(all, on(int32(nr)))
	}
	return all
}
