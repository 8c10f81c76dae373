package kernel

import (
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

var errNoEffect = errors.New("it has no effect")

// cached remembers the first result of probe that says something about the kernel.
func cached(probe func() error) func() error {
	var mu sync.Mutex
	var known bool
	var err error
	return func() error {
		mu.Lock()
		defer mu.Unlock()
		if !known {
			err = probe()
			known = !isShortage(err)
		}
		return err
	}
}

func isShortage(err error) bool {
	return errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE) || errors.Is(err, unix.ENOMEM) || errors.Is(err, unix.EAGAIN)
}

// answers makes a call without effect, to which a kernel with the feature answers want.
func answers(want unix.Errno, nr, a, b, c uintptr) error {
	if _, _, errno := unix.Syscall6(nr, a, b, c, 0, 0, 0); errno != 0 && errno != want {
		return errno
	}
	return nil
}

// noFD is a number that no descriptor has.
const noFD = math.MaxInt32

func probeFsopen() error {
	err := answers(unix.EFAULT, unix.SYS_FSOPEN, 0, 0, 0)
	if errors.Is(err, unix.EPERM) { // the init of a namespace has the right
		return nil
	}
	return err
}

func probeMapDroppable() error {
	page, err := unix.Mmap(-1, 0, 1, unix.PROT_READ, unix.MAP_DROPPABLE|unix.MAP_ANONYMOUS)
	if err != nil {
		return err
	}
	return unix.Munmap(page)
}

func probePidfd() error {
	if err := answers(unix.EINVAL, unix.SYS_PIDFD_OPEN, 0, 0, 0); err != nil {
		return err
	}
	return answers(unix.EBADF, unix.SYS_PIDFD_GETFD, noFD, 0, 0)
}

func probeOpenat2() error {
	err := answers(unix.EINVAL, unix.SYS_OPENAT2, noFD, 0, 0)
	if errors.Is(err, unix.EFAULT) { // from the journal of a job, which reads the arguments first
		return nil
	}
	return err
}

func probeFaccessat2() error { return answers(unix.EFAULT, unix.SYS_FACCESSAT2, noFD, 0, 0) }

func probeStatxMountID() error {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, "/proc", 0, unix.STATX_MNT_ID, &st)
	if err == nil && st.Mask&unix.STATX_MNT_ID == 0 {
		return errNoEffect
	}
	return err
}

func probeCapCheckpointRestore() error {
	return answers(0, unix.SYS_PRCTL, unix.PR_CAPBSET_READ, unix.CAP_CHECKPOINT_RESTORE, 0)
}

func probeCloseRange() error { return unix.CloseRange(noFD, noFD, 0) }

func probeCloseRangeCloexec() error { return unix.CloseRange(noFD, noFD, unix.CLOSE_RANGE_CLOEXEC) }

// probeListener relies on seccomp(2) checking its flags before it reads the filter.
func probeListener(flags uintptr) error {
	return answers(unix.EFAULT, unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|flags, 0)
}

func probeSeccompNotify() error { return probeListener(0) }

func probeSeccompCount() error { return hasField("/proc/self/status", "Seccomp_filters") }

func probeFDInfoInode() error {
	dir, err := os.Open("/proc")
	if err != nil {
		return err
	}
	defer dir.Close()
	return hasField(fmt.Sprintf("/proc/self/fdinfo/%d", dir.Fd()), "ino")
}

func probeEventfdSemaphore() error {
	fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return hasField(fmt.Sprintf("/proc/self/fdinfo/%d", fd), "eventfd-semaphore")
}

// probePtraceSavedMask goes by the version: the fallback does no harm on a kernel that has the fix.
func probePtraceSavedMask() error {
	if Older(Release(), "5.1") {
		return errNoEffect
	}
	return nil
}

func hasField(file, name string) error {
	text, err := os.ReadFile(file)
	if err == nil && !strings.Contains(string(text), "\n"+name+":") {
		return errNoEffect
	}
	return err
}

// probeIPCNextID goes by the mode of the file: where only root may write it, that shows as 0644.
func probeIPCNextID() error {
	st, err := os.Stat("/proc/sys/kernel/shm_next_id")
	if err == nil && st.Mode().Perm() == 0o644 {
		return unix.EACCES
	}
	return err
}

func probeWaitKillable() error { return probeListener(unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV) }

func probeSeccompSyncWakeUp() error {
	return onOwnThread(func() error {
		if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
			return err
		}
		fd, err := listen([]unix.SockFilter{{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW}}, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		return syncWakeUp(fd)
	})
}

func probeQuotactlFD() error { return answers(unix.EBADF, unix.SYS_QUOTACTL_FD, noFD, 0, 0) }

func probePopulateWrite() error { return answers(0, unix.SYS_MADVISE, 0, 0, unix.MADV_POPULATE_WRITE) }

func probeCollapse() error { return answers(0, unix.SYS_MADVISE, 0, 0, unix.MADV_COLLAPSE) }

func probeDontneedLocked() error {
	return answers(0, unix.SYS_MADVISE, 0, 0, unix.MADV_DONTNEED_LOCKED)
}

func probeSocketOption(level, option int) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return unix.SetsockoptInt(fd, level, option, 0)
}

func probeSocketBufLock() error { return probeSocketOption(unix.SOL_SOCKET, unix.SO_BUF_LOCK) }

func probeLocalPortRange() error { return probeSocketOption(unix.IPPROTO_IP, ipLocalPortRange) }

func probeInotifyFlags() error {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	const mask = unix.IN_ONESHOT | unix.IN_DELETE_SELF
	if _, err := unix.InotifyAddWatch(fd, "/proc", mask); err != nil {
		return err
	}
	info, err := os.ReadFile(fmt.Sprintf("/proc/self/fdinfo/%d", fd))
	if err == nil && !strings.Contains(string(info), fmt.Sprintf(" mask:%x ", mask)) {
		return errNoEffect
	}
	return err
}

func probeMemfdExec() error { return answers(unix.EFAULT, unix.SYS_MEMFD_CREATE, 0, unix.MFD_EXEC, 0) }

func probeMembarrierRegistrations() error {
	const getRegistrations = 1 << 9
	return answers(0, unix.SYS_MEMBARRIER, getRegistrations, 0, 0)
}

func probeHandleFID() error {
	const handleFID = 0x200
	_, _, err := unix.NameToHandleAt(noFD, "x", handleFID)
	if errors.Is(err, unix.EBADF) {
		return nil
	}
	return err
}

func probeTimerIDs() error {
	const restoreIDs, get = 77, 2
	return answers(0, unix.SYS_PRCTL, restoreIDs, get, 0)
}

func probeTCPRTOMax() error { return unix.Access("/proc/sys/net/ipv4/tcp_rto_max_ms", unix.F_OK) }

// probePtraceRseq goes by the version, as the kernel looks at a request only if there is a tracee,
// and every init asks. The call shows whether a sandbox forbids it.
func probePtraceRseq() error {
	if Older(Release(), "5.13") {
		return unix.EIO
	}
	return answers(unix.ESRCH, unix.SYS_PTRACE, unix.PTRACE_GET_RSEQ_CONFIGURATION, 0, 0)
}

func probeTimeNamespaceAtExec() error {
	return probeChild(unix.CLONE_NEWTIME, func(pid int) error {
		own, err1 := os.Readlink(fmt.Sprintf("/proc/%d/ns/time", pid))
		next, err2 := os.Readlink(fmt.Sprintf("/proc/%d/ns/time_for_children", pid))
		if own != next {
			return errNoEffect
		}
		return errors.Join(err1, err2)
	})
}

// probeChild calls look with a traced child that has unshared the given namespaces and is stopped
// before the first instruction of its program. Its user namespace gives us the right to both.
//
// Precondition: no other thread waits for arbitrary children.
func probeChild(unshare uintptr, look func(pid int) error) error {
	return onOwnThread(func() error {
		pid, err := syscall.ForkExec("/proc/self/exe", []string{"probe"}, &syscall.ProcAttr{Sys: &syscall.SysProcAttr{
			Cloneflags: unix.CLONE_NEWUSER, Unshareflags: unshare, Ptrace: true, Pdeathsig: unix.SIGKILL,
		}})
		if err != nil {
			return err
		}
		var status unix.WaitStatus
		if _, err := unix.Wait4(pid, &status, 0, nil); err != nil || !status.Stopped() {
			return errors.Join(ErrGone, err)
		}
		err = errors.Join(look(pid), unix.Kill(pid, unix.SIGKILL))
		_, reaped := unix.Wait4(pid, nil, 0, nil)
		return errors.Join(err, reaped)
	})
}
