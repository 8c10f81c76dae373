package kernel

import (
	"errors"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Disconnect takes a TCP socket back to the closed state: queues are emptied,
// the port is given back unless it was bound explicitly. The peer is
// reset. The descriptor, its epoll
// registrations and SO_COOKIE stay. SO_ERROR holds ECONNABORTED afterwards.
//
// Expected errors: *Error with EBUSY while a thread waits inside the socket
// (kernels before 6.7). Source: connect(2), AF_UNSPEC.
func (s *Sys) Disconnect(fd int) error {
	return s.do("connect AF_UNSPEC", 0, func() error { return disconnect(fd) })
}

func disconnect(fd int) error {
	sa := unix.RawSockaddr{Family: unix.AF_UNSPEC}
	return errorOf(unix.Syscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&sa)), unsafe.Sizeof(sa)))
}

// getsockoptBytes reads an option into b; the kernel may fill only its beginning.
func getsockoptBytes(fd, level, opt int, b []byte) error {
	size := uint32(len(b))
	return getsockopt(fd, level, opt, b, &size)
}

// getsockoptInt reads a number. It does not block, so Go's scheduler is not told: a stall makes fifty such calls
// for each connection.
func getsockoptInt(fd, level, opt int) (int, error) {
	value, size := int32(0), uint32(4)
	err := errorOf(unix.RawSyscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(level), uintptr(opt),
		uintptr(unsafe.Pointer(&value)), uintptr(unsafe.Pointer(&size)), 0))
	return int(value), err
}

// getsockopt is the plain system call, which reads and updates size.
func getsockopt[T any](fd, level, opt int, to []T, size *uint32) error {
	return errorOf(unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(level), uintptr(opt),
		uintptr(unsafe.Pointer(unsafe.SliceData(to))), uintptr(unsafe.Pointer(size)), 0))
}

// PeerGroups returns the supplementary groups of the process that made the other end of a unix
// connection, as ids of this user namespace.
//
// Expected errors: *Error with EINVAL, ENOTSOCK. Source: unix(7), SO_PEERCRED;
// net/core/sock.c: a buffer that is too short gets ERANGE and the length.
func (s *Sys) PeerGroups(fd int) ([]uint32, error) {
	return get(s, "getsockopt SO_PEERGROUPS", 0, func() (groups []uint32, _ error) {
		const each = uint32(unsafe.Sizeof(groups[0]))
		size := 32 * each // more than most users have
		for {
			groups = make([]uint32, size/each)
			if err := getsockopt(fd, unix.SOL_SOCKET, unix.SO_PEERGROUPS, groups, &size); !errors.Is(err, unix.ERANGE) {
				return groups[:size/each], err
			}
		}
	})
}

// SockFilter returns the program that decides what a socket receives (classic BPF, as
// an array of struct sock_filter), nil for none.
//
// Expected errors: *Error with EACCES (the program was loaded by bpf(2)).
// Source: net/core/filter.c, sk_get_filter: lengths count instructions.
func (s *Sys) SockFilter(fd int) ([]byte, error) {
	const instruction = unsafe.Sizeof(unix.SockFilter{})
	return get(s, "getsockopt SO_GET_FILTER", 0, func() ([]byte, error) {
		count := uint32(0) // first its length, then the program
		if err := getsockopt[byte](fd, unix.SOL_SOCKET, unix.SO_GET_FILTER, nil, &count); err != nil || count == 0 {
			return nil, err
		}
		b := make([]byte, uintptr(count)*instruction)
		return b, getsockopt(fd, unix.SOL_SOCKET, unix.SO_GET_FILTER, b, &count)
	})
}

// SetSockFilter is the inverse of SockFilter: without a program, the filter is
// removed.
//
// Expected errors: *Error with EPERM (SO_LOCK_FILTER), EINVAL.
func (s *Sys) SetSockFilter(fd int, program []byte) error {
	if len(program) == 0 {
		return s.do("setsockopt SO_DETACH_FILTER", 0, func() error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) })
	}
	const instruction = int(unsafe.Sizeof(unix.SockFilter{}))
	if len(program)%instruction != 0 {
		return unix.EINVAL
	}
	list := make([]unix.SockFilter, len(program)/instruction)
	copy(unsafe.Slice((*byte)(unsafe.Pointer(&list[0])), len(program)), program)
	return s.do("setsockopt SO_ATTACH_FILTER", 0, func() error {
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(list)), Filter: &list[0]}) //nolint:gosec // the kernel checks it
	})
}
