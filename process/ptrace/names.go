package ptrace

import (
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
)

// syscallName names the calls that are injected, for error texts and hooks.
func syscallName(nr uint64) string {
	if name, ok := syscallNames[nr]; ok {
		return name
	}
	return "syscall " + strconv.FormatUint(nr, 10)
}

var syscallNames = map[uint64]string{
	unix.SYS_MMAP:              "mmap",
	unix.SYS_MUNMAP:            "munmap",
	unix.SYS_MREMAP:            "mremap",
	unix.SYS_MPROTECT:          "mprotect",
	unix.SYS_MADVISE:           "madvise",
	unix.SYS_BRK:               "brk",
	unix.SYS_MLOCK:             "mlock",
	unix.SYS_MUNLOCK:           "munlock",
	unix.SYS_CLOSE:             "close",
	unix.SYS_CLOSE_RANGE:       "close_range",
	unix.SYS_DUP:               "dup",
	unix.SYS_DUP3:              "dup3",
	unix.SYS_FCNTL:             "fcntl",
	unix.SYS_OPENAT:            "openat",
	unix.SYS_WRITE:             "write",
	unix.SYS_LSEEK:             "lseek",
	unix.SYS_EVENTFD2:          "eventfd2",
	unix.SYS_EPOLL_CREATE1:     "epoll_create1",
	unix.SYS_EPOLL_CTL:         "epoll_ctl",
	unix.SYS_SOCKETPAIR:        "socketpair",
	unix.SYS_RECVMSG:           "recvmsg",
	unix.SYS_BIND:              "bind",
	unix.SYS_SETSOCKOPT:        "setsockopt",
	unix.SYS_RT_SIGACTION:      "rt_sigaction",
	unix.SYS_RT_SIGTIMEDWAIT:   "rt_sigtimedwait",
	unix.SYS_RT_SIGQUEUEINFO:   "rt_sigqueueinfo",
	unix.SYS_RT_TGSIGQUEUEINFO: "rt_tgsigqueueinfo",
	unix.SYS_SIGALTSTACK:       "sigaltstack",
	unix.SYS_SETITIMER:         "setitimer",
	unix.SYS_GETITIMER:         "getitimer",
	unix.SYS_TIMER_CREATE:      "timer_create",
	unix.SYS_TIMER_DELETE:      "timer_delete",
	unix.SYS_TIMER_SETTIME:     "timer_settime",
	unix.SYS_TIMER_GETTIME:     "timer_gettime",
	unix.SYS_TIMER_GETOVERRUN:  "timer_getoverrun",
	unix.SYS_SET_TID_ADDRESS:   "set_tid_address",
	unix.SYS_SET_ROBUST_LIST:   "set_robust_list",
	unix.SYS_RSEQ:              "rseq",
	unix.SYS_PRCTL:             "prctl",
	arch.SysArchPrctl:          "arch_prctl",
	unix.SYS_CLONE:             "clone",
	unix.SYS_CLONE3:            "clone3",
	unix.SYS_EXECVE:            "execve",
	unix.SYS_EXIT:              "exit",
	unix.SYS_EXIT_GROUP:        "exit_group",
	unix.SYS_CHDIR:             "chdir",
	unix.SYS_FCHDIR:            "fchdir",
	unix.SYS_UMASK:             "umask",
	unix.SYS_USERFAULTFD:       "userfaultfd",
	unix.SYS_IOCTL:             "ioctl",
	unix.SYS_GETPID:            "getpid",
	unix.SYS_SCHED_SETAFFINITY: "sched_setaffinity",
	unix.SYS_PRLIMIT64:         "prlimit64",
	unix.SYS_WAIT4:             "wait4",
	unix.SYS_SETNS:             "setns",
	unix.SYS_UNSHARE:           "unshare",
	unix.SYS_MOUNT:             "mount",
	unix.SYS_UMOUNT2:           "umount2",
	unix.SYS_OPEN_TREE:         "open_tree",
	unix.SYS_MOVE_MOUNT:        "move_mount",
	unix.SYS_SETPGID:           "setpgid",
	unix.SYS_SETSID:            "setsid",
}
