package socket

import (
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// relay holds bytes in flight for which the kernel has no room. The receiving process gets a loopback connection in place
// of its socket, and the relay copies both ways between the two. Positions in the streams stay the same, so the other
// pod need not know. Safe for concurrent use.
type relay struct {
	sys    *kernel.Sys
	direct *jobConn // of the socket in.from

	mu      sync.Mutex // guards below
	in, out relayQueue // to and from the process
	stopped bool
}

// relayQueue is one direction of a relay.
type relayQueue struct {
	from, to int    // sockets; -1 for a peer that is gone
	bytes    []byte // read, and not yet acknowledged
	sent     int    // of bytes
	next     uint32 // position in the stream after bytes
	extra    int    // bytes to read even if they cannot be sent

	ended, reset bool // by from
	shut         bool // to is shut down
	done         bool // nothing more will be delivered
}

// relayBlock is how many bytes a relay reads ahead.
const relayBlock = 64 << 10

func (q *relayQueue) wantsInput() bool {
	return !q.ended && (q.extra > 0 || len(q.bytes)-q.sent < relayBlock)
}

func (q *relayQueue) read(sys *kernel.Sys, block []byte) {
	for q.wantsInput() {
		n, ok, err := sys.Receive(q.from, block)
		if n <= 0 {
			q.ended, q.reset = ok || err != nil, err != nil
			return
		}
		q.bytes, q.next, q.extra = append(q.bytes, block[:n]...), q.next+uint32(n), max(q.extra-n, 0) //nolint:gosec // at most a block
	}
}

func (q *relayQueue) write(sys *kernel.Sys) {
	if q.done = q.done || q.deliver(sys) != nil; q.done {
		q.bytes, q.sent = nil, 0
	}
}

// errDelivered says that the receiver of a relayQueue has the whole stream.
var errDelivered = errors.New("all bytes are delivered")

// deliver sends what fits, and drops what is acknowledged. After an error there is nothing more to do.
func (q *relayQueue) deliver(sys *kernel.Sys) error {
	if q.sent < len(q.bytes) {
		n, err := sys.Send(q.to, q.bytes[q.sent:])
		if err != nil {
			return err
		}
		q.sent += n
	}
	if q.ended && !q.reset && !q.shut && q.sent == len(q.bytes) {
		q.shut = true
		return sys.Shutdown(q.to, unix.SHUT_WR)
	}
	unacked, err := sys.SockIoctl(q.to, unix.SIOCOUTQ)
	info, infoErr := sys.TCPInfo(q.to)
	if err := errors.Join(err, infoErr); err != nil {
		return err
	}
	acked := max(q.sent-unacked, 0)
	q.bytes, q.sent = q.bytes[acked:], q.sent-acked
	switch {
	case info.State == stateClose:
		return unix.EPIPE
	case q.ended && len(q.bytes) == 0:
		return errDelivered
	}
	return nil
}

// run copies until both directions are done or the relay is stopped, and closes its sockets.
func (r *relay) run() {
	block := make([]byte, relayBlock)
	for waits, on := r.step(block); on; waits, on = r.step(block) {
		_, _ = unix.Poll(waits, int(pollSlice.Milliseconds())) // the next step finds what has happened
	}
	for _, q := range []*relayQueue{&r.in, &r.out} {
		if q.reset {
			_ = r.sys.SetSockLinger(q.to, true, 0) // there may be no socket
		}
		_ = r.sys.Close(q.to) // likewise
	}
}

// step copies what is ready, and returns what to wait for.
func (r *relay) step(block []byte) (waits []unix.PollFd, on bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopped {
		return nil, false
	}
	for _, q := range []*relayQueue{&r.in, &r.out} {
		q.read(r.sys, block)
		if q.write(r.sys); q.wantsInput() {
			waits = append(waits, unix.PollFd{Fd: int32(q.from), Events: unix.POLLIN}) //nolint:gosec // a descriptor
		}
		if q.sent < len(q.bytes) {
			waits = append(waits, unix.PollFd{Fd: int32(q.to), Events: unix.POLLOUT}) //nolint:gosec // likewise
		}
	}
	r.stopped = r.in.done && r.out.done
	return waits, !r.stopped
}

// admit lets the relay take n more bytes from the peer, and returns the position up to which it has the stream.
func (r *relay) admit(n int) uint32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.in.extra = n; n > 0 && !r.stopped {
		r.in.read(r.sys, make([]byte, relayBlock))
	}
	return r.in.next
}

// abort resets both connections. r may be nil.
func (r *relay) abort() {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.stopped {
		r.stopped, r.in.reset, r.out.reset = true, true, true
	}
}

// peekUnread returns the bytes that a frozen process has not read from its socket fd, with those in the relay. start is
// the position of the first.
func (r *relay) peekUnread(fd int, start uint32) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]byte, r.in.next-start)
	if len(all) == 0 {
		return nil, nil
	}
	n, err := r.sys.Peek(fd, all, 0)
	if err != nil {
		return nil, err
	}
	rest := all[n:]
	if len(rest) > len(r.in.bytes) {
		return nil, fmt.Errorf("the relay has %d of %d undelivered bytes", len(r.in.bytes), len(rest))
	}
	copy(rest, r.in.bytes[len(r.in.bytes)-len(rest):])
	return all, nil
}

// captureRelayed completes captureRecv if a relay has the rest of the stream, whose sender may be gone.
func (e *end) captureRelayed() (err error) {
	if e.conn == nil || e.conn.relay == nil {
		return nil
	}
	r := e.conn.relay
	r.mu.Lock()
	ended, next := r.in.ended, r.in.next
	if r.mu.Unlock(); ended {
		e.tcp.Recv, err = r.peekUnread(e.fd(), e.tcp.RecvSeq-uint32(len(e.tcp.Recv))) //nolint:gosec // below maxQueue
		e.tcp.RecvSeq, e.tcp.EOF = next, true
	}
	return err
}

// stopIfEmpty stops the relay of a captured end if no byte is between the process and the connection with the peer. It
// returns the socket of that connection, or -1.
func (r *relay) stopIfEmpty(e *end) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	open := e.state() == stateEstablished && !r.stopped && !r.in.ended && !r.out.done
	if !open || len(e.tcp.Recv) > 0 || r.in.next != e.tcp.RecvSeq || r.out.next != e.writeSeq || r.out.sent < len(r.out.bytes) {
		return -1
	}
	r.stopped, r.out.to = true, -1
	return r.in.from
}
