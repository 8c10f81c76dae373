package kernel

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// GetRobustList returns the head and length that set_robust_list(2) recorded
// for thread tid; 0 means none.
//
// Expected errors: *Error with EPERM, ESRCH.
func (s *Sys) GetRobustList(tid int) (head, length uint64, err error) {
	err = s.do("get_robust_list", tid, func() error {
		return errorOf(unix.RawSyscall(unix.SYS_GET_ROBUST_LIST, uintptr(tid),
			uintptr(unsafe.Pointer(&head)), uintptr(unsafe.Pointer(&length))))
	})
	return head, length, err
}

// Types of Kcmp; linux/kcmp.h.
const (
	KcmpFile    = 0 // open file descriptions of descriptors a and b
	KcmpVM      = 1
	KcmpFiles   = 2 // tables of descriptors
	KcmpFS      = 3 // working directories, umasks
	KcmpSysVSem = 6 // lists of SEM_UNDO
)

// Kcmp compares kernel objects of two processes: 0 equal, 1 less, 2 greater,
// in a total order that holds until reboot.
//
// Expected errors: *Error with ENOSYS (built without CONFIG_KCMP), EPERM,
// EBADF. Source: kcmp(2).
func (s *Sys) Kcmp(pid1, pid2, typ int, a, b uintptr) (int, error) {
	return get(s, "kcmp", pid1, func() (int, error) {
		return resultOf(unix.RawSyscall6(unix.SYS_KCMP, uintptr(pid1), uintptr(pid2), uintptr(typ), a, b, 0))
	})
}

// KcmpEpoll compares descriptor fd of process pid with a file in an epoll set,
// which is descriptor ep of process owner: the nth file, from 0 on, that was
// registered under the number num. It answers as Kcmp does.
//
// Expected errors: those of Kcmp; ENOENT (no such entry).
// Source: kcmp(2), KCMP_EPOLL_TFD, Linux 4.13.
func (s *Sys) KcmpEpoll(pid, fd, owner, ep, num, nth int) (int, error) {
	const kcmpEpollTFD = 7
	return get(s, "kcmp", pid, func() (int, error) {
		slot := [3]uint32{uint32(ep), uint32(num), uint32(nth)} //nolint:gosec // descriptors and a count
		return resultOf(unix.RawSyscall6(unix.SYS_KCMP, uintptr(pid), uintptr(owner), kcmpEpollTFD,
			uintptr(fd), uintptr(unsafe.Pointer(&slot)), 0))
	})
}

// SchedYield gives the core to another thread that is ready.
func SchedYield() {
	_, _, _ = unix.RawSyscall(unix.SYS_SCHED_YIELD, 0, 0, 0)
}

// SchedParam returns the policy and static priority of thread tid.
func (s *Sys) SchedParam(tid int) (policy, priority int, err error) {
	var p int32
	policy, err = get(s, "sched_getscheduler", tid, func() (int, error) {
		policy, err := resultOf(unix.RawSyscall(unix.SYS_SCHED_GETSCHEDULER, uintptr(tid), 0, 0))
		if err != nil {
			return 0, err
		}
		return policy, errorOf(unix.RawSyscall(unix.SYS_SCHED_GETPARAM, uintptr(tid), uintptr(unsafe.Pointer(&p)), 0))
	})
	return policy, int(p), err
}

// Affinity returns the CPU mask of thread tid, bit i of word i/64 for CPU i.
func (s *Sys) Affinity(tid int) ([]uint64, error) {
	var mask [16]uint64
	n, err := get(s, "sched_getaffinity", tid, func() (int, error) {
		return resultOf(unix.RawSyscall(unix.SYS_SCHED_GETAFFINITY, uintptr(tid),
			unsafe.Sizeof(mask), uintptr(unsafe.Pointer(&mask[0]))))
	})
	return append([]uint64(nil), mask[:(n+7)/8]...), err
}

// SetTicks sets the number of expirations that the next read of our timer
// descriptor fd returns.
//
// Expected errors: *Error with ENOTTY (built without CONFIG_CHECKPOINT_RESTORE).
// Source: TFD_IOC_SET_TICKS, linux/timerfd.h.
func (s *Sys) SetTicks(fd int, ticks uint64) error {
	const setTicks = 0x40085400
	return s.do("ioctl tfd_ioc_set_ticks", 0, func() error {
		return ioctlPtr(fd, setTicks, unsafe.Pointer(&ticks))
	})
}

// Bytes returns the memory of words, without a copy, in the machine's order.
func Bytes(words []uint64) []byte {
	if len(words) == 0 {
		return nil
	}
	return unsafe.Slice((*byte)(unsafe.Pointer(&words[0])), 8*len(words))
}
