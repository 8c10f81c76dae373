package socket

import (
	"errors"
	"maps"
	"net/netip"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// Keys of the options that a connection may have for our sake.
const (
	optSndBuf  = sockopt.SndBuf
	optRcvBuf  = sockopt.RcvBuf
	optNotSent = "notsent_lowat"
)

// jobConn is the state of a pod's end of a connection within the job.
type jobConn struct {
	was            image.TCPEnd // as records name it; without its bytes
	local, remote  netip.AddrPort
	origin         uint64         // see classKey; only a restore sets it
	actual         flow           // the real addresses
	relay          *relay         // what the socket leads to; mostly nil
	unpaired       atomic.Bool    // see admitLastBytes
	queued         bool           // Queues has the socket, and no process
	ours           map[string]int // options that the program has not set, as getsockopt reports them
	sent, received uint32         // what the kernel had counted before the first byte of the stream
	guardKey       uint64         // in the guardSet
}

// Pin keeps a connection from being replaced by a relayed one at this checkpoint.
func (set *Set) Pin(cookie uint64) {
	if e := set.byCookie[cookie]; e != nil {
		e.pinned = true
	}
}

// nameAsBefore gives an end within the job its virtual addresses.
func (e *end) nameAsBefore() {
	if e.conn == nil {
		return
	}
	e.local, e.tcp.Local = e.conn.local, e.conn.was.Local
	if e.tcp.Remote != "" {
		e.remote, e.tcp.Remote = e.conn.remote, e.conn.was.Remote
		e.tcp.PeerGone = e.conn.was.PeerGone // it has no mark, as a new connection may have its addresses
	}
}

// describe converts t, which was read from the socket, into what the program knows of it. c may be nil.
func (c *jobConn) describe(t *image.TCPEnd) {
	if c == nil {
		return
	}
	w := &c.was
	t.LocalAlias, t.RemoteAlias = w.LocalAlias, w.RemoteAlias
	t.MSS, t.MaxWindow, t.SndWScale, t.RcvWScale = w.MSS, w.MaxWindow, w.SndWScale, w.RcvWScale
	t.SACK, t.Timestamps, t.Congestion, t.Family = w.SACK, w.Timestamps, w.Congestion, w.Family
	for name, value := range c.ours {
		if t.Options[name] == value {
			t.Options = maps.Clone(t.Options) // ends share the map
			t.Options[name] = 0
		}
	}
}

// countSent notes how many bytes the program has written. A user cannot read a send queue.
func (e *end) countSent() error {
	if !e.connected() {
		return nil
	}
	n, err := written(e.sys, e.fd())
	if err = errors.Join(err, e.describeState()); err != nil {
		return err
	}
	if e.tcp.State == stateClose {
		return errEnded
	}
	if e.tcp.Closed = finSent(e.tcp.State); e.tcp.Closed {
		n-- // the FIN itself
	}
	e.writeSeq = n - e.conn.sent
	e.tcp.SendSeq, e.gotSend = e.writeSeq, true
	return nil
}

// written counts all that was ever written to a socket.
func written(sys *kernel.Sys, fd int) (uint32, error) {
	for range captureTries {
		before, err := sys.TCPInfo(fd)
		if err != nil {
			return 0, err
		}
		queued, err := sys.SockIoctl(fd, unix.SIOCOUTQ)
		if err != nil {
			return 0, err
		}
		after, err := sys.TCPInfo(fd)
		if err != nil || before.Acked == after.Acked {
			return uint32(after.Acked) + uint32(queued), err
		}
	}
	return 0, errors.New("send queue does not hold still")
}
