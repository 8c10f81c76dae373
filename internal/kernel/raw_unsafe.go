package kernel

import (
	"encoding/binary"
	"net/netip"
	"unsafe"

	"golang.org/x/sys/unix"
)

// RawSocket makes a socket of any protocol, close-on-exec.
//
// Expected errors: *Error with EPERM (raw and packet sockets need CAP_NET_RAW).
func (s *Sys) RawSocket(family, typ, protocol int) (fd int, err error) {
	return s.getFD("socket", 0, func() (int, error) { return unix.Socket(family, typ|unix.SOCK_CLOEXEC, protocol) })
}

// SockBytes reads an option of at most limit bytes.
//
// Expected errors: *Error with ENOPROTOOPT, EOPNOTSUPP.
func (s *Sys) SockBytes(fd, level, opt, limit int) ([]byte, error) {
	b, size := make([]byte, limit), uint32(limit) //nolint:gosec // small
	if err := s.do("getsockopt", 0, func() error { return getsockopt(fd, level, opt, b, &size) }); err != nil {
		return nil, err
	}
	return b[:size], nil
}

// RawName returns the address of a raw socket, or that of its peer. SockName would mistake an
// address of protocol 115 for an L2TP address.
//
// Expected errors: *Error with ENOTCONN.
func (s *Sys) RawName(fd int, peer bool) (a netip.AddrPort, err error) {
	nr, op := uintptr(unix.SYS_GETSOCKNAME), "getsockname"
	if peer {
		nr, op = unix.SYS_GETPEERNAME, "getpeername"
	}
	err = s.do(op, 0, func() error {
		var sa [unix.SizeofSockaddrInet6]byte
		size := uint32(len(sa))
		if _, _, errno := unix.Syscall(nr, uintptr(fd), uintptr(unsafe.Pointer(&sa)), uintptr(unsafe.Pointer(&size))); errno != 0 {
			return errno
		}
		addr := netip.AddrFrom4([4]byte(sa[4:]))
		if size == unix.SizeofSockaddrInet6 {
			addr = netip.AddrFrom16([16]byte(sa[8:]))
		}
		a = netip.AddrPortFrom(addr, binary.BigEndian.Uint16(sa[2:]))
		return nil
	})
	return a, err
}

// BindByName binds a socket of the type SOCK_PACKET, which takes the name of an interface.
//
// Expected errors: *Error with ENODEV. Source: packet(7).
func (s *Sys) BindByName(fd int, device string) error {
	var sa [unsafe.Sizeof(unix.RawSockaddr{})]byte
	binary.NativeEndian.PutUint16(sa[:], unix.AF_PACKET)
	copy(sa[2:], device)
	return s.do("bind", 0, func() error {
		return errorOf(unix.Syscall(unix.SYS_BIND, uintptr(fd), uintptr(unsafe.Pointer(&sa)), uintptr(len(sa))))
	})
}

// RawShutForWriting reports whether shutdown(2) keeps a raw socket from sending. Linux heeds that only on
// sockets that write their own headers, and no call tells it. So this sends to the loopback address from
// memory that does not exist: the kernel answers EPIPE before it would answer EFAULT. A socket without a
// route there counts as not shut down. Source: net/ipv4/raw.c, raw_send_hdrinc.
//
// Precondition: the socket has no pending error, which the call would consume.
//
// Expected errors: *Error.
func (s *Sys) RawShutForWriting(fd, family int) (shut bool, err error) {
	level, opt := unix.IPPROTO_IP, unix.IP_HDRINCL
	to := [unix.SizeofSockaddrInet6]byte{unix.AF_INET, 4: 127, 7: 1}
	if family == unix.AF_INET6 {
		level, opt = unix.IPPROTO_IPV6, unix.IPV6_HDRINCL
		to = [unix.SizeofSockaddrInet6]byte{unix.AF_INET6, 23: 1}
	}
	if own, err := s.SockInt(fd, level, opt); err != nil || own == 0 {
		return false, err
	}
	const header = 40 // the least that both versions accept
	err = s.do("sendto", 0, func() error {
		_, _, errno := unix.Syscall6(unix.SYS_SENDTO, uintptr(fd), 0, header, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, uintptr(unsafe.Pointer(&to)), uintptr(len(to)))
		shut = errno == unix.EPIPE
		return nil
	})
	return shut, err
}

// DropPackets discards the packets that wait in a socket. It returns even if more keep arriving.
func (s *Sys) DropPackets(fd int) error {
	const most = 1 << 16 // more than fit into a buffer of 32 MB
	return s.do("recv", 0, func() error {
		for range most {
			_, _, errno := unix.Syscall6(unix.SYS_RECVFROM, uintptr(fd), 0, 0, unix.MSG_DONTWAIT, 0, 0)
			if errno == unix.EAGAIN {
				break
			}
			if errno != 0 && errno != unix.ENETDOWN { // reported once, for an interface that is down
				return errno
			}
		}
		return nil
	})
}
