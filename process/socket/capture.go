package socket

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"
)

// maxQueue bounds what is read from one queue.
const maxQueue = 256 << 20

// captureTries bounds the attempts to read a queue that changes meanwhile.
const captureTries = 1000

// CaptureSend notes how far the program has written to every connection. The kernel goes on moving bytes meanwhile.
//
// Precondition: no obstacles, or the caller accepts them.
// Expected errors: kernel errors.
func (set *Set) CaptureSend(ctx context.Context) error {
	if set.streams.local {
		return set.settle(ctx)
	}
	return set.capture(ctx, "send queue", set.countAcked(), (*end).countSent)
}

// CaptureRecv copies the unread bytes of every connection.
//
// Precondition: CaptureSend is done on *every* pod of the job.
// Expected errors: as for CaptureSend.
func (set *Set) CaptureRecv(ctx context.Context) error {
	if !set.streams.local {
		if err := set.collectQueued(ctx); err != nil {
			return err
		}
	}
	set.recount()
	return set.capture(ctx, "receive queue", set.ends, func(e *end) error {
		switch {
		case e.class != nil:
			return set.captureClassified(e)
		case e.over:
			return e.captureOver()
		case e.connected() && set.streams.local:
			return e.peekRecv()
		case e.connected():
			return e.captureRecv()
		}
		return nil
	})
}

// errEnded says that a connection went to the closed state during the capture.
var errEnded = errors.New("connection ended meanwhile")

func (set *Set) capture(ctx context.Context, what string, ends []*end, one func(*end) error) error {
	return each(ctx, set.files, ends, grainQuick, func(e *end) error {
		err := one(e)
		if errors.Is(err, errEnded) {
			err = e.end()
		}
		if err != nil {
			return fmt.Errorf("stream: capture %s of %s: %w", what, e.name(), err)
		}
		return nil
	})
}

func twice(fn func() error) error {
	if err := fn(); err == nil {
		return nil
	}
	return fn()
}

func (e *end) captureRecv() error {
	if err := e.admitLastBytes(); err != nil {
		return err
	}
	for range captureTries {
		start, n, err := e.recvRange()
		if err != nil {
			return err
		}
		var buf []byte
		if n > 0 {
			buf = make([]byte, n)
			if n, err = e.sys.Peek(e.fd(), buf, 0); err != nil {
				return err
			}
		}
		if n != len(buf) {
			continue
		}
		e.tcp.Recv, e.tcp.RecvSeq, e.gotRecv = buf, start+uint32(n), true
		return e.captureRelayed()
	}
	return errors.New("receive queue does not hold still")
}

// rcvNxt returns the sequence number that the next byte will have.
func (e *end) rcvNxt() (uint32, error) {
	info, err := e.sys.TCPInfo(e.fd())
	return uint32(info.Received) - e.conn.received, err
}

// recvRange returns the sequence number of the first unread byte and how many
// there are, and notes whether the stream ends with them. It looks again when
// bytes arrive between its calls. Bytes that arrive later are left to Settle.
func (e *end) recvRange() (start uint32, n int, err error) {
	before, err := e.rcvNxt()
	if err != nil {
		return 0, 0, err
	}
	for range captureTries {
		if err := e.describeState(); err != nil {
			return 0, 0, err
		}
		if n, err = e.sys.SockIoctl(e.fd(), unix.SIOCINQ); err != nil {
			return 0, 0, err
		}
		if n < 0 || n > maxQueue {
			return 0, 0, fmt.Errorf("receive queue of %d bytes", n)
		}
		ready, err := e.pollReceived()
		if err != nil {
			return 0, 0, err
		}
		after, err := e.rcvNxt()
		if err != nil {
			return 0, 0, err
		}
		if before == after {
			e.tcp.EOF = finReceived(e.tcp.State) || ready&unix.POLLRDHUP != 0
			if e.tcp.State == stateClose {
				return 0, 0, errEnded
			}
			if finReceived(e.tcp.State) {
				after-- // the FIN itself
			}
			return after - uint32(n), n, nil
		}
		before = after
	}
	return 0, 0, errors.New("receive queue does not hold still")
}

// end records that the network ended a connection after the scan. If the other end has not seen that
// yet, Pair refuses this checkpoint.
func (e *end) end() error {
	e.over = true
	e.remote, e.tcp.Remote = netip.AddrPort{}, ""
	e.tcp.Send, e.writeSeq, e.tcp.SendSeq, e.tcp.RecvSeq = nil, 0, 0, 0
	return e.captureOver()
}

// captureOver copies the unread bytes of a connection that has ended in both directions. They cannot
// change any more.
func (e *end) captureOver() error {
	n, err := e.sys.SockIoctl(e.fd(), unix.SIOCINQ)
	if err != nil {
		return err
	}
	if e.outside.IsValid() && e.tcp.Reset {
		n = 0 // a reset drops them
	}
	buf := make([]byte, n)
	if n > 0 {
		if n, err = e.sys.Peek(e.fd(), buf, 0); err != nil {
			return err
		}
	}
	e.tcp.Recv = buf[:n:n]
	e.tcp.EOF, e.tcp.Closed, e.tcp.PeerGone = true, true, true
	e.gotRecv = true
	return nil
}

// state returns the state for marks and images. The end of the peer's stream
// counts as received also when only our side shut down reading, because that is
// how a recovery brings it back.
func (e *end) state() uint8 {
	switch {
	case e.tcp.EOF && e.tcp.State == stateEstablished:
		return stateCloseWait
	case e.tcp.EOF && (e.tcp.State == stateFinWait1 || e.tcp.State == stateFinWait2):
		return stateClosing
	}
	return e.tcp.State
}

// Marks returns the state of every connection as pairing needs it: the addresses and states after
// Scan, also the sequence numbers and queue lengths after CaptureSend and CaptureRecv.
func (set *Set) Marks() []Mark {
	marks := make([]Mark, 0, len(set.ends))
	for _, e := range set.ends {
		if e.tcp.Remote == "" || e.tcp.PeerGone {
			continue
		}
		marks = append(marks, e.mark())
	}
	return marks
}

func (e *end) mark() Mark {
	m := Mark{Flow: e.flow(), Rank: e.rank, State: e.state(), WriteSeq: e.writeSeq, RcvNxt: e.tcp.RecvSeq, RecvLen: len(e.tcp.Recv)}
	if e.conn != nil {
		m.unpaired = &e.conn.unpaired
	}
	return m
}

// Record returns what was captured. It shares the bytes with the set, which is
// not needed any more and should be closed.
//
// Expected errors: one that says so, when a connection was not captured.
func (set *Set) Record() (*Record, error) {
	r := &Record{Slots: set.slots, Ends: make([]End, 0, len(set.ends)), Outside: set.outside(), local: set.streams.local}
	for _, e := range set.ends {
		if e.connected() && (!e.gotSend || !e.gotRecv) || e.over && !e.gotRecv {
			return nil, fmt.Errorf("stream: record: %s was not captured", e.name())
		}
		t := e.tcp
		t.State = e.state()
		e.conn.describe(&t)
		if !e.connected() {
			t.Remote = ""
		}
		r.Ends = append(r.Ends, End{Flags: e.flags, TCP: &t})
	}
	set.linkQueues(r)
	return r, nil
}
