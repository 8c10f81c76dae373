package kernel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// TCPFound is what the kernel says of a connection found by its addresses.
type TCPFound struct {
	State   uint8  // TCP_ESTABLISHED, ... of linux/tcp_states.h
	Ino     uint32 // inode of the socket; 0 when no process has it: not accepted, or closed
	UID     uint32 // of its owner
	Unacked uint32 // bytes in the send queue
	Unread  uint32 // bytes received and not read; the end of the stream counts as one
	Cookie  uint64 // SO_COOKIE, which a closed connection keeps
}

// TCPLookup asks for the connection with exactly these addresses in the namespace
// behind netns, the caller's own when netns < 0. It needs no privilege. When
// there is no such connection the kernel answers with a listener that would take
// it, or with ENOENT.
//
// Expected errors: *Error with ENOENT. Source: sock_diag(7), struct
// inet_diag_msg of linux/inet_diag.h.
func (s *Sys) TCPLookup(netns int, t TCPTuple) (found TCPFound, err error) {
	err = s.do("sock_diag tcp", 0, func() error {
		request := diagRequest(diagByFamily, 0, t.Family, unix.IPPROTO_TCP, allStates, t.id())
		return diagQuery(netns, request, func(body []byte) (bool, error) { return true, found.parse(body) })
	})
	return found, err
}

func (f *TCPFound) parse(body []byte) error {
	const inodeAt = 4 + diagIDLen + 16
	if len(body) < inodeAt+4 {
		return fmt.Errorf("socket description of %d bytes", len(body))
	}
	f.State, f.Cookie = body[1], binary.NativeEndian.Uint64(body[4+diagIDLen-8:])
	f.Unread = binary.NativeEndian.Uint32(body[4+diagIDLen+4:])
	f.Unacked = binary.NativeEndian.Uint32(body[4+diagIDLen+8:])
	f.Ino = binary.NativeEndian.Uint32(body[inodeAt:])
	f.UID = binary.NativeEndian.Uint32(body[inodeAt-4:])
	return nil
}

// TCPFinder is Sys.TCPLookup for many calls in the caller's network namespace, over a socket that it keeps. The zero value is
// ready. Safe for concurrent use.
type TCPFinder struct {
	mu     sync.Mutex
	socket *os.File
	answer [256]byte // the rest is cut off
}

// Lookup is as Sys.TCPLookup.
func (f *TCPFinder) Lookup(t TCPTuple) (found TCPFound, _ error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.socket == nil {
		fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
		if err != nil {
			return found, wrap("sock_diag tcp", 0, err)
		}
		f.socket = os.NewFile(uintptr(fd), "sock_diag") //nolint:gosec // a descriptor
	}
	n, err := f.socket.Write(diagRequest(diagByFamily, 0, t.Family, unix.IPPROTO_TCP, allStates, t.id()))
	if err == nil { // the kernel has answered by now
		n, err = f.socket.Read(f.answer[:])
	}
	switch body := f.answer[min(n, unix.SizeofNlMsghdr):n]; {
	case err != nil:
	case binary.NativeEndian.Uint16(f.answer[4:]) == unix.NLMSG_ERROR:
		err = diagStatus(body)
	default:
		err = found.parse(body)
	}
	return found, wrap("sock_diag tcp", 0, err)
}

// ipLocalPortRange is IP_LOCAL_PORT_RANGE of linux/in.h.
const ipLocalPortRange = 51

// PreferPort makes connect(2) choose this local port as if it were an ephemeral one: unlike with
// bind(2), the kernel may still remember earlier connections on the port, and the socket does not
// count as bound by the program. Port 0 clears the preference. Ports outside of
// ip_local_port_range are not preferred.
//
// Expected errors: *Error with ENOPROTOOPT. Source: ip(7),
// IP_LOCAL_PORT_RANGE, Linux 6.3.
func (s *Sys) PreferPort(fd int, port uint16) error {
	return s.SetSockInt(fd, unix.IPPROTO_IP, ipLocalPortRange, int(uint32(port)<<16|uint32(port)))
}

// Receive takes bytes, or one message, out of a socket without waiting. ok is
// false when there is nothing; n is 0 at the end of a stream as well.
//
// Expected errors: *Error with ECONNRESET.
func (s *Sys) Receive(fd int, buf []byte) (n int, ok bool, err error) {
	err = s.do("recv", 0, func() error {
		for {
			n, _, err = unix.Recvfrom(fd, buf, unix.MSG_DONTWAIT)
			switch {
			case errors.Is(err, unix.EINTR):
				continue
			case errors.Is(err, unix.EAGAIN):
				n = 0
				return nil
			}
			ok = err == nil
			return err
		}
	})
	return n, ok, err
}

// StartConnect begins to connect; the connection exists when the socket becomes
// writable (Poll). The flags of the open file description are not changed.
//
// Expected errors: *Error with EADDRNOTAVAIL, ECONNREFUSED, ENETUNREACH.
func (s *Sys) StartConnect(fd int, sa unix.Sockaddr) (err error) {
	return s.do("connect", 0, func() error {
		flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
		if err != nil {
			return err
		}
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags|unix.O_NONBLOCK); err != nil {
			return err
		}
		err = unix.Connect(fd, sa)
		if errors.Is(err, unix.EINPROGRESS) {
			err = nil
		}
		_, back := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags)
		return errors.Join(err, back)
	})
}
