package socket

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// firstWindow is about the window in bytes with which a connection starts.
const firstWindow = 64 << 10

// hostBuffers are the limits of a host's buffers. The connections of a Hosted pod have the buffers that the kernel or
// the program gives them. Only TCP_NOTSENT_LOWAT keeps a quarter of the largest send buffer free, as bytes may take more
// room when they are written again.
type hostBuffers struct {
	sys         *kernel.Sys
	sendMost    int            // that SO_SNDBUF gives
	receiveMost int            // that SO_RCVBUF gives
	ours        map[string]int // jobConn.ours of all connections; never changed
}

func readHostBuffers(sys *kernel.Sys) (hostBuffers, error) {
	tuned, err := readBufferLimit("tcp_wmem")
	if err != nil { // a container may hide it
		tuned = 4 << 20
	}
	send, err := permitted(sys, unix.SO_SNDBUF, maxQueue)
	receive, receiveErr := permitted(sys, unix.SO_RCVBUF, maxQueue)
	return hostBuffers{sys: sys, sendMost: send, receiveMost: receive, ours: map[string]int{optNotSent: tuned / 4 * 3}}, errors.Join(err, receiveErr)
}

// limitUnsent sets TCP_NOTSENT_LOWAT, unless the program has set it to lowat.
func (b hostBuffers) limitUnsent(fd int, p *jobConn, lowat int) error {
	if lowat != 0 && lowat != b.ours[optNotSent] { // ours stays after a failed connect
		return nil
	}
	p.ours = b.ours
	return b.sys.SetSockInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, b.ours[optNotSent])
}

// newJobConn returns the state of a connection that has the names of was.
func newJobConn(was image.TCPEnd, virtual flow) *jobConn {
	was.Send, was.Recv, was.SocketOptions = nil, nil, image.SocketOptions{}
	return &jobConn{was: was, local: virtual.local, remote: virtual.remote}
}

// enter records a new connection.
func (h *Hosted) enter(fd int, virtual, actual flow, sent uint32) (*jobConn, error) {
	family, err := h.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	lowat, lowatErr := h.sys.SockInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT)
	cookie, cookieErr := h.sys.SockCookie(fd)
	p := newJobConn(h.nameEnd(virtual))
	p.was.Family, p.actual, p.sent = family, actual, sent
	if err := errors.Join(err, lowatErr, cookieErr, h.buffers.limitUnsent(fd, p, lowat)); err != nil {
		return nil, err
	}
	h.add(cookie, p)
	return p, nil
}

// configure gives a connected socket the flags and options of a recorded end, and returns its cookie. known is nil unless
// the socket is new.
func (b hostBuffers) configure(fd int, p *jobConn, want End, known *sockopt.Known) (uint64, error) {
	o, values := options(b.sys, fd, unix.AF_INET, stateEstablished), want.TCP.Options
	o.Known, o.New = known, known != nil
	err := errors.Join(b.sys.SetFileFlags(fd, want.Flags), o.Write(want.TCP.SocketOptions), o.Finish(want.TCP.SocketOptions),
		b.limitUnsent(fd, p, values[optNotSent]))
	for _, name := range []string{sockopt.ReuseAddr, sockopt.Cork} {
		if values[name] != 0 || !o.New {
			err = errors.Join(err, o.Number(name, values[name]))
		}
	}
	if values[sockopt.BufLock]&unix.SOCK_SNDBUF_LOCK != 0 {
		err = errors.Join(err, setBuffer(b.sys, fd, unix.SO_SNDBUF, unix.SO_SNDBUFFORCE, values[optSndBuf]))
	}
	if size := fixedReceiveSize(want.TCP); size > 0 {
		err = errors.Join(err, setBuffer(b.sys, fd, unix.SO_RCVBUF, unix.SO_RCVBUFFORCE, size))
	}
	cookie, cookieErr := b.sys.SockCookie(fd)
	return cookie, errors.Join(err, cookieErr)
}

// fixedReceiveSize returns the size that the program is known to have given a receive buffer, or 0.
func fixedReceiveSize(t *image.TCPEnd) int {
	if t.Options[sockopt.BufLock]&unix.SOCK_RCVBUF_LOCK == 0 {
		return 0
	}
	return t.Options[optRcvBuf]
}

// openWindow is growBuffer, and tells the sender.
func openWindow(sys *kernel.Sys, fd, n int) error {
	err := growBuffer(sys, fd, n)
	_, peekErr := sys.Peek(fd, make([]byte, 1), 0) // the kernel announces a larger window only after a read
	return errors.Join(err, peekErr)
}

// coverWindow enlarges a receive buffer for good; a fixed one only below most. A program that shrinks it after the handshake
// leaves a window beyond it. The kernel drops what is sent there, and the sender waits ever longer, for up to two minutes.
func coverWindow(sys *kernel.Sys, fd, most int) error {
	before, err := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
	size := 2*before + 4*firstWindow
	growErr := growBuffer(sys, fd, size)
	after, afterErr := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
	if err := errors.Join(err, growErr, afterErr); err != nil || after > before || before >= most {
		return err
	}
	return errors.Join(sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, size/2), sys.SetSockInt(fd, unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP, size/2))
}

// admitLastBytes makes room at an end whose peer the last checkpoint has not found. A socket that was closed is in no record,
// so all that it has sent must arrive.
func (e *end) admitLastBytes() error {
	if e.conn == nil || !e.conn.unpaired.Swap(false) {
		return nil
	}
	if r := e.conn.relay; r != nil {
		r.admit(maxQueue)
	}
	unread, err := e.sys.SockIoctl(e.fd(), unix.SIOCINQ)
	if err != nil || unread == 0 {
		return err
	}
	err = openWindow(e.sys, e.fd(), maxQueue)
	_, pollErr := e.sys.Poll(e.fd(), unix.POLLRDHUP, 10) // else the next checkpoint finds them
	return errors.Join(err, pollErr)
}
