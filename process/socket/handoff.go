package socket

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// Where a firewall blocks a listener's port, the client connects to the port of the listener's daemon instead:
//
//	client's supervisor          daemon                    listener's supervisor
//	connect, header        ->    hands the socket off  ->  connects a placeholder to the listener
//	                       <-----------------------------  one byte
//
// When the listener accepts the placeholder, the program gets the socket that was handed off. So the kernel still orders the
// queue, chooses among listeners that share a port, and supplies the inherited options. No message passes the daemon.

// The program's thread cannot be frozen while it waits for one of these.
const (
	handshakeLimit = 250 * time.Millisecond // after which a port counts as blocked
	handoffLimit   = time.Second
)

// ackLength is the number of bytes with which a pod confirms a handoff.
const ackLength = 1

// handoff is a connection that has come by way of the daemon, and has not been accepted.
type handoff struct {
	fd          int
	caller      Caller
	placeholder *os.File
	inherited   image.TCPEnd // family and options of the accepted placeholder
	header      uint32       // its length
}

// awaitHandshake reports whether a connection that has been begun is made within a limit.
func awaitHandshake(sys *kernel.Sys, fd int, limit time.Duration) bool {
	var ready int16
	for began := time.Now(); ready == 0 && time.Since(began) < limit; {
		ready, _ = sys.Poll(fd, unix.POLLOUT, int(pollSlice.Milliseconds())) // it is open
	}
	return ready&unix.POLLOUT != 0 && ready&unix.POLLERR == 0
}

// ErrBlocked says that a connection was not made. The socket can connect again.
var ErrBlocked = errors.New("the port does not answer")

// TryDial is Dial for a port that a firewall may block. It waits for the handshake.
//
// Expected errors: ErrBlocked, or another that Dial has returned at once, as for a rule of the routes.
func (h *Hosted) TryDial(fd int, to, at netip.AddrPort, guarded bool) error {
	err := h.Dial(fd, to, at, guarded)
	if (err == nil || errors.Is(err, unix.EINPROGRESS)) && !awaitHandshake(h.sys, fd, handshakeLimit) {
		return h.abortDial(fd)
	}
	return err
}

// abortDial undoes Dial, and returns ErrBlocked.
func (h *Hosted) abortDial(fd int) error {
	cookie, err := h.sys.SockCookie(fd)
	h.mu.Lock()
	defer h.mu.Unlock()
	if c := h.byCookie[cookie]; c != nil {
		delete(h.dialed, c.actual)
		delete(h.flows, flow{c.local, c.remote})
		delete(h.byCookie, cookie)
	}
	err = errors.Join(err, h.sys.Disconnect(fd))
	_, _ = h.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_ERROR) // reading clears it
	return cmp.Or(err, ErrBlocked)
}

// DialDaemon is TryDial by way of the daemon at a real address. header has it hand the connection off to the other pod, which
// calls Queues.Receive. After a success that pod has the connection, so a checkpoint finds both ends.
//
// Expected errors: those of TryDial.
func (h *Hosted) DialDaemon(fd int, to, daemon netip.AddrPort, guarded bool, header func(Caller) []byte) error {
	result := h.TryDial(fd, to, daemon, guarded)
	if result != nil && !errors.Is(result, unix.EINPROGRESS) {
		return result
	}
	cookie, _ := h.sys.SockCookie(fd) // Dial has read it
	h.mu.Lock()
	c := h.byCookie[cookie]
	if c == nil { // it has been reset, and swept
		h.mu.Unlock()
		return h.abortDial(fd)
	}
	text := header(h.dialed[c.actual].Caller)
	delete(h.dialed, c.actual)
	c.sent, c.received = c.sent+uint32(len(text)), ackLength //nolint:gosec // short
	h.mu.Unlock()
	if n, _ := h.sys.Send(fd, text); n != len(text) || !awaitAck(h.sys, fd) { // a new socket has room
		return h.abortDial(fd)
	}
	return result
}

func awaitAck(sys *kernel.Sys, fd int) bool {
	for began := time.Now(); time.Since(began) < handoffLimit; {
		if n, done, err := sys.Receive(fd, make([]byte, ackLength)); done || err != nil {
			return n == ackLength
		}
		_, _ = sys.Poll(fd, unix.POLLIN, 2) // SO_RCVLOWAT may keep it from reporting the byte
	}
	return false
}

// Receive queues a connection that the daemon has handed off at the listener that its caller names. It takes ownership of
// fd. After an error the caller's pod tries again.
//
// Expected errors: ECONNREFUSED; kernel errors.
func (q *Queues) Receive(fd int, from Caller) (err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	at, _ := q.hosted.Resolve(from.To)
	info, err := q.sys.TCPInfo(fd)
	if err != nil || q.frozen || !at.IsValid() || info.State != stateEstablished {
		return errors.Join(cmp.Or[error](err, unix.ECONNREFUSED), unix.Close(fd))
	}
	placeholder, f, err := q.beginPlaceholder(at)
	if err != nil {
		return errors.Join(err, unix.Close(fd))
	}
	in := &handoff{fd: fd, caller: from, header: uint32(info.Received)} //nolint:gosec // short
	in.placeholder = os.NewFile(uintptr(placeholder), "placeholder")    //nolint:gosec // a descriptor
	q.handoffs[f] = in
	go q.watchHandoff(f, in) // ends with the placeholder
	_, err = q.sys.Send(fd, make([]byte, ackLength))
	return err
}

// watchHandoff resets a connection when the kernel refuses or resets its placeholder.
func (q *Queues) watchHandoff(f flow, in *handoff) {
	if _, err := in.placeholder.Write([]byte{0}); err == nil { // TCP_DEFER_ACCEPT waits for a byte
		_, _ = in.placeholder.Read(make([]byte, 1)) // nothing is ever sent
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.handoffs[f] == in {
		q.resetHandoff(f)
	}
}

// resetHandoff requires that mu is held.
func (q *Queues) resetHandoff(f flow) {
	in := q.handoffs[f]
	delete(q.handoffs, f)
	_ = errors.Join(in.placeholder.Close(), q.sys.SetSockLinger(in.fd, true, 0), unix.Close(in.fd)) // it is gone either way
}

// swapPlaceholder turns an accepted placeholder into the connection for which it has waited. Precondition: mu is held.
func (q *Queues) swapPlaceholder(c *Queued, in *handoff) error {
	f := c.actual.reverse()
	family, err := q.sys.SockInt(c.fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	inherited, _, readErr := options(q.sys, c.fd, unix.AF_INET, stateEstablished).Read()
	actual, gone := addressesOf(q.sys, in.fd)
	if err = errors.Join(err, readErr, unix.Close(c.fd)); err != nil || gone != nil {
		q.resetHandoff(f)
		c.fd = -1
		return err
	}
	delete(q.handoffs, f)
	inherited.Settings = nil // the loopback is no device of theirs
	in.inherited = image.TCPEnd{Family: family, SocketOptions: inherited}
	c.fd, c.actual, c.handoff, c.caller, c.checked = in.fd, actual, in, &in.caller, true
	return in.placeholder.Close()
}

// finishHandoff makes a socket that Accepted has entered like one that the program's listener has accepted.
func (h *Hosted) finishHandoff(fd int, in *handoff) error {
	cookie, err := h.sys.SockCookie(fd)
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.byCookie[cookie]
	if c == nil {
		return cmp.Or[error](err, unix.ECONNABORTED)
	}
	c.was.Family, c.sent, c.received = in.inherited.Family, ackLength, in.header
	if _, err := h.buffers.configure(fd, c, End{Flags: unix.O_RDWR, TCP: adaptToDaemonPort(&in.inherited)}, nil); err != nil {
		return fmt.Errorf("stream: give a connection the options of its listener: %w", err)
	}
	return nil
}

// adaptToDaemonPort returns the options for a connection that a daemon has made or accepted. Without SO_REUSEADDR, it would
// keep the next daemon from its port. Its window has been announced, so a smaller buffer would drop segments.
func adaptToDaemonPort(want *image.TCPEnd) *image.TCPEnd {
	t := *want
	t.Options = map[string]int{}
	maps.Copy(t.Options, want.Options)
	t.Options[sockopt.ReuseAddr], t.Options[optRcvBuf] = 1, max(t.Options[optRcvBuf], 2*firstWindow)
	return &t
}
