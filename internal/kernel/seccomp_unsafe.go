package kernel

import (
	"bytes"
	"unsafe"

	"golang.org/x/sys/unix"
)

// HideUnsavable makes the calls fail with ENOSYS that create state which a checkpoint cannot read,
// in all threads of this program and in whatever it starts from now on: io_uring_setup, and
// without the feature PtraceRseq also rseq. Programs cope, as they do on older kernels and in the
// usual containers. The filter cannot be removed.
//
// Precondition: CAP_SYS_ADMIN in the caller's user namespace, or no_new_privs.
//
// Expected errors: EACCES if that does not hold; ENOSYS and EINVAL from a kernel without filters.
//
// Source: seccomp(2).
func HideUnsavable() error {
	hidden := []uint32{unix.SYS_IO_URING_SETUP}
	if !PtraceRseq.Available() {
		hidden = append(hidden, unix.SYS_RSEQ)
	}
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // the number of the call comes first
	for _, nr := range hidden {
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: nr, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW})
	prog := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	// SPEC_ALLOW: the programs shall run as fast as without a filter.
	const flags = unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	tid, _, errno := unix.RawSyscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&prog)))
	if errno == 0 && tid != 0 { // a thread that has filters of its own
		errno = unix.ESRCH
	}
	if errno != 0 {
		return wrap("seccomp", 0, errno)
	}
	return nil
}

// SeccompFilter returns the program of a filter of a stopped thread, and whether the kernel
// logs what it forbids. The oldest filter has index 0.
//
// Expected errors: *Error with EACCES (the caller lacks CAP_SYS_ADMIN, or has filters itself).
// Source: ptrace(2); kernel/seccomp.c, get_nth_filter.
func (s *Sys) SeccompFilter(tid, index int) (program []byte, logs bool, err error) {
	buf := make([]byte, unix.BPF_MAXINSNS*unix.SizeofSockFilter)
	about := struct{ index, flags uint64 }{index: uint64(index)} //nolint:gosec // not negative
	err = s.do("ptrace get seccomp filter", tid, func() error {
		n, _, errno := unix.RawSyscall6(unix.SYS_PTRACE, unix.PTRACE_SECCOMP_GET_FILTER, uintptr(tid), uintptr(index), uintptr(unsafe.Pointer(&buf[0])), 0, 0)
		if errno != 0 {
			return errno
		}
		program = bytes.Clone(buf[:n*unix.SizeofSockFilter])
		return ptracePtr(unix.PTRACE_SECCOMP_GET_METADATA, tid, unsafe.Sizeof(about), unsafe.Pointer(&about))
	})
	return program, about.flags&unix.SECCOMP_FILTER_FLAG_LOG != 0, err
}
