package socket

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// Connections start with small buffers, which grow as they are used.
const (
	narrow     = 32 << 10 // what every connection takes
	widenTurns = 64
)

// growBuffer lets the receive buffer grow to n bytes at once, or to half of what the kernel
// lets it grow to. Unlike SO_RCVBUF that leaves it to the kernel's tuning, and is not bound
// by the much lower net.core.rmem_max. Source: net/ipv4/tcp.c, tcp_set_rcvlowat.
func growBuffer(sys *kernel.Sys, fd, n int) error {
	old, err := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT)
	if err != nil {
		return err
	}
	err = sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT, n)
	return errors.Join(err, twice(func() error { return sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT, old) }))
}

// widen sends bytes over a new connection until its buffers can hold n unread bytes in one
// direction.
func widen(ctx context.Context, from, to *socket, n int) error {
	if n <= narrow {
		return nil
	}
	if lock := to.want.Options[sockopt.BufLock]; lock&unix.SOCK_RCVBUF_LOCK != 0 { // finishTree gives it its size again
		if err := to.sys.SetSockInt(to.fd(), unix.SOL_SOCKET, unix.SO_BUF_LOCK, lock&^unix.SOCK_RCVBUF_LOCK); err != nil {
			return err
		}
	}
	if err := growBuffer(to.sys, to.fd(), n+n/4); err != nil {
		return err
	}
	before := 0
	for range widenTurns {
		if err := ctx.Err(); err != nil {
			return context.Cause(ctx)
		}
		took, err := fillBuffers(from, to, n+n/4)
		for done := false; !done && err == nil; {
			_, done, err = drainOnce(from.sys, from.fd(), to.fd())
		}
		if err != nil || took >= n+n/4 || took >= n && took <= before { // room to spare, or all that there is
			return err
		}
		before = took
	}
	return fmt.Errorf("no room for %d bytes on their way (see net.ipv4.tcp_rmem and tcp_wmem): %w", n, unix.ENOBUFS)
}

// fillBuffers sends bytes that nobody reads, until the connection has taken n or is full. It returns how many.
func fillBuffers(from, to *socket, n int) (took int, err error) {
	const patience = 3 // milliseconds
	junk := make([]byte, 64<<10)
	for stalls := 0; took < n && stalls < patience; {
		k, err := from.sys.Send(from.fd(), junk)
		if err != nil {
			return took, err
		}
		if k > 0 {
			took, stalls = took+k, 0
			continue
		}
		// A receiver that is not read delays its acknowledgements, and bytes take room at both ends meanwhile.
		if err := to.sys.SetSockInt(to.fd(), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1); err != nil {
			return took, err
		}
		if _, err := from.sys.Poll(from.fd(), unix.POLLOUT, 1); err != nil {
			return took, err
		}
		stalls++
	}
	return took, nil
}

// readBufferLimit returns the size up to which the kernel tunes a buffer; name is tcp_rmem or tcp_wmem.
func readBufferLimit(name string) (most int, err error) {
	text, err := os.ReadFile("/proc/sys/net/ipv4/" + name)
	if err == nil {
		_, err = fmt.Sscan(string(text), new(int), new(int), &most)
	}
	return most, err
}

// checkRoom returns why the bytes that e has under way might not fit in again, into this connection after exchange has
// read them, or into a new one at a restart. It returns "" if they fit.
func (e *end) checkRoom() (why string, err error) {
	receive, err1 := readBufferLimit("tcp_rmem")
	send, err2 := readBufferLimit("tcp_wmem")
	left, err3 := e.sys.SockIoctl(e.fd(), unix.SIOCOUTQ)
	there, err4 := e.sys.SockIoctl(e.peer.fd(), unix.SIOCINQ)
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return "", err
	}
	if e.tcp.Options[sockopt.BufLock]&unix.SOCK_SNDBUF_LOCK != 0 {
		send = e.tcp.Options[sockopt.SndBuf]
	}
	if left+there > (receive+send)/16*15 { // the kernel charges the buffers for its own data, too
		return fmt.Sprintf("%d unread bytes are more than a new connection is sure to hold (net.ipv4.tcp_rmem and tcp_wmem)", left+there), nil
	}
	if kernel.SocketBufLock.Available() {
		return "", nil
	}
	if err := e.letThrough(); err != nil {
		return "", err
	}
	size, err := e.sys.SockInt(e.peer.fd(), unix.SOL_SOCKET, unix.SO_RCVBUF)
	if err == nil && size < max(there, min(left+there, receive/2)) { // see growBuffer
		return "bytes have no room at the receiver yet, whose SO_RCVBUF cannot be lifted before Linux 5.15", nil
	}
	return "", err
}
