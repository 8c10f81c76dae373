package kernel

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// Disconnect takes a TCP socket back to the closed state: queues are emptied,
// the port is given back unless it was bound explicitly. Under repair mode no
// packet is sent; otherwise the peer is reset. The descriptor, its epoll
// registrations and SO_COOKIE stay. SO_ERROR holds ECONNABORTED afterwards.
//
// Expected errors: *Error with EBUSY while a thread waits inside the socket
// (kernels before 6.7). Source: connect(2), AF_UNSPEC.
func (s *Sys) Disconnect(fd int) error {
	return s.do("connect AF_UNSPEC", 0, func() error { return disconnect(fd) })
}

func disconnect(fd int) error {
	sa := unix.RawSockaddr{Family: unix.AF_UNSPEC}
	_, _, errno := unix.Syscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&sa)), unsafe.Sizeof(sa))
	if errno != 0 {
		return errno
	}
	return nil
}

// getsockoptBytes reads an option into b; the kernel may fill only its beginning.
func getsockoptBytes(fd, level, opt int, b []byte) error {
	size := uint32(len(b))
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(level), uintptr(opt),
		uintptr(unsafe.Pointer(&b[0])), uintptr(unsafe.Pointer(&size)), 0)
	if errno != 0 {
		return errno
	}
	return nil
}

// PeerGroups returns the supplementary groups of the process that made the other end of a unix
// connection, as ids of this user namespace.
//
// Expected errors: *Error with EINVAL, ENOTSOCK. Source: unix(7), SO_PEERCRED;
// net/core/sock.c: a buffer that is too short gets ERANGE and the length.
func (s *Sys) PeerGroups(fd int) ([]uint32, error) {
	var groups []uint32
	err := s.do("getsockopt SO_PEERGROUPS", 0, func() error {
		const each = uint32(unsafe.Sizeof(groups[0]))
		size := 32 * each // more than most users have
		for {
			groups = make([]uint32, size/each)
			_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_PEERGROUPS,
				uintptr(unsafe.Pointer(unsafe.SliceData(groups))), uintptr(unsafe.Pointer(&size)), 0)
			switch {
			case errno == 0:
				groups = groups[:size/each]
				return nil
			case errno != unix.ERANGE:
				return errno
			}
		}
	})
	return groups, err
}

// SockFilter returns the program that decides what a socket receives (classic BPF, as
// an array of struct sock_filter), nil for none.
//
// Expected errors: *Error with EACCES (the program was loaded by bpf(2)).
// Source: net/core/filter.c, sk_get_filter: lengths count instructions.
func (s *Sys) SockFilter(fd int) ([]byte, error) {
	const instruction = unsafe.Sizeof(unix.SockFilter{})
	var b []byte
	err := s.do("getsockopt SO_GET_FILTER", 0, func() error {
		count := uint32(0)
		for try := 0; try < 2; try++ { // first its length, then the program
			var to unsafe.Pointer
			if b = make([]byte, uintptr(count)*instruction); count > 0 {
				to = unsafe.Pointer(&b[0])
			}
			_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_GET_FILTER,
				uintptr(to), uintptr(unsafe.Pointer(&count)), 0)
			if errno != 0 {
				return errno
			}
			if count == 0 {
				return nil
			}
		}
		return nil
	})
	return b, err
}

// SetSockFilter is the inverse of SockFilter: without a program, the filter is
// removed.
//
// Expected errors: *Error with EPERM (SO_LOCK_FILTER), EINVAL.
func (s *Sys) SetSockFilter(fd int, program []byte) error {
	if len(program) == 0 {
		return s.TCPAcceptAll(fd)
	}
	const instruction = int(unsafe.Sizeof(unix.SockFilter{}))
	if len(program)%instruction != 0 {
		return unix.EINVAL
	}
	list := make([]unix.SockFilter, len(program)/instruction)
	copy(unsafe.Slice((*byte)(unsafe.Pointer(&list[0])), len(program)), program)
	return s.attach(fd, list)
}
