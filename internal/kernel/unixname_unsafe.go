package kernel

import (
	"bytes"
	"encoding/binary"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Names of unix sockets are passed as bytes here: a path without its closing zero, or an
// abstract name, which begins with a zero. x/sys cuts abstract names at their next zero
// and refuses those of the full length, as bind(s, &addr, sizeof addr) makes them.

func unixCall(nr uintptr, fd int, name []byte) error {
	sa := append(binary.NativeEndian.AppendUint16(nil, unix.AF_UNIX), name...)
	return errorOf(unix.Syscall(nr, uintptr(fd), uintptr(unsafe.Pointer(&sa[0])), uintptr(len(sa))))
}

// UnixBind gives a unix socket a name.
//
// Expected errors: *Error with EADDRINUSE, ENOENT.
func (s *Sys) UnixBind(fd int, name []byte) error {
	return s.do("bind", 0, func() error { return unixCall(unix.SYS_BIND, fd, name) })
}

// UnixConnect connects a unix socket to a name. It waits for a full listener unless the
// socket has O_NONBLOCK.
//
// Expected errors: *Error with ECONNREFUSED, ENOENT, EAGAIN.
func (s *Sys) UnixConnect(fd int, name []byte) error {
	return s.do("connect", 0, func() error { return unixCall(unix.SYS_CONNECT, fd, name) })
}

// UnixPeerName returns the name of the other end, nil if that has none.
//
// Expected errors: *Error with ENOTCONN.
func (s *Sys) UnixPeerName(fd int) (name []byte, err error) {
	return s.unixName("getpeername", unix.SYS_GETPEERNAME, fd)
}

// UnixName returns the name of a socket, nil if it has none.
func (s *Sys) UnixName(fd int) (name []byte, err error) {
	return s.unixName("getsockname", unix.SYS_GETSOCKNAME, fd)
}

func (s *Sys) unixName(op string, nr uintptr, fd int) (name []byte, err error) {
	err = s.do(op, 0, func() error {
		var sa [unix.SizeofSockaddrAny]byte
		size := uint32(len(sa))
		_, _, errno := unix.Syscall(nr, uintptr(fd), uintptr(unsafe.Pointer(&sa)), uintptr(unsafe.Pointer(&size)))
		if errno != 0 {
			return errno
		}
		if size <= 2 {
			return nil
		}
		if name = sa[2:size]; name[0] != 0 {
			name, _, _ = bytes.Cut(name, []byte{0})
		}
		return nil
	})
	return name, err
}
