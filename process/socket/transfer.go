package socket

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// transfer is an end of a Hosted pod while the bytes in flight of its connection are written again.
type transfer struct {
	*move
	files   *fdstore.Store
	left    []byte // still to be written
	readAt  uint32 // position of the next byte that the process reads
	writeAt uint32 // and of the next that it writes
	awaited int    // bytes to receive from a peer that has shut down writing, and so cannot write them again
	joined  bool   // the daemons have made the connection, so its options are not those of a new socket
	asked   int    // bytes for which the receive buffer was last grown

	replacement *replacement // nil while the process keeps its socket
}

// replacement is a socket that a process gets in place of another.
type replacement struct {
	held
	*jobConn
	cookie uint64
}

// The rounds without progress after which fill goes beyond growing receive buffers. Round n is followed by a pause of n ms.
const (
	idleBeforeLifting = 10 // longer than a delayed acknowledgement
	idleBeforeRelay   = 24 // longer than a retransmission
)

// fill writes the bytes of a batch, in rounds that both pods take together. Where the bytes do not fit, the receive buffer
// grows, then the send buffer, and last the receiver gets a relay.
func (t *talk) fill(ctx context.Context, batch []*transfer) error {
	h := t.set.streams.hosted
	for idle, before, lifting := 0, -1, false; ; lifting = lifting || idle >= idleBeforeLifting {
		mine := make([]struct{ Unwritten, Awaited int }, len(batch))
		for i, x := range batch {
			awaited, err := x.countAwaited()
			if err = errors.Join(err, x.write(h.buffers, lifting)); err != nil {
				return x.named("refill", err)
			}
			mine[i].Unwritten, mine[i].Awaited = len(x.left), awaited
		}
		theirs, err := exchangeList(ctx, t, mine)
		total := 0
		for _, n := range slices.Concat(mine, theirs) {
			total += n.Unwritten + n.Awaited
		}
		if err != nil || total == 0 {
			return err
		}
		if idle++; total != before {
			idle, before = 0, total
			progress.Made()
			continue
		}
		for i, x := range batch {
			if err := x.enlargeReceiver(h, theirs[i].Unwritten+mine[i].Awaited, idle); err != nil {
				return x.named("make room in", err)
			}
		}
		if err := sleep(ctx, time.Duration(idle)*time.Millisecond); err != nil {
			return fmt.Errorf("no room for %d bytes in flight: %w", total, err)
		}
	}
}

// current returns the socket that the process will have.
func (x *transfer) current() (fd int, p *jobConn) {
	if x.replacement != nil {
		return x.replacement.fd(), x.replacement.jobConn
	}
	return x.fd(), x.conn
}

// countAwaited returns how many of the awaited bytes have not arrived.
func (x *transfer) countAwaited() (int, error) {
	if x.awaited == 0 {
		return 0, nil
	}
	if _, p := x.current(); p.relay != nil {
		return x.awaited - int(p.relay.admit(x.awaited)-x.readAt), nil
	}
	n, err := x.sys.SockIoctl(x.fd(), unix.SIOCINQ)
	return x.awaited - n, err
}

// write writes what fits. With lifting, the send buffer is as large as the host permits meanwhile.
func (x *transfer) write(limits hostBuffers, lifting bool) (err error) {
	if err := x.send(); err != nil || len(x.left) == 0 {
		return err
	}
	sys, fd := x.sys, x.fd()
	lowat, err := sys.SockInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT)
	size, sizeErr := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF)
	if err := errors.Join(err, sizeErr); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, sys.SetSockInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, lowat)) }()
	err = errors.Join(sys.SetSockInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, math.MaxInt32), x.send())
	if err != nil || len(x.left) == 0 || !lifting || size >= limits.sendMost {
		return err
	}
	lock, lockErr := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK)
	err = errors.Join(sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, limits.sendMost/2), x.send(),
		sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, size/2))
	if sockopt.Unknown(lockErr) { // the buffer stays at the size to which these bytes have tuned it
		return err
	}
	return errors.Join(err, lockErr, sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK, lock))
}

func (x *transfer) send() error {
	for len(x.left) > 0 {
		n, err := x.sys.Send(x.fd(), x.left)
		if err != nil || n == 0 {
			return err
		}
		x.left = x.left[n:]
	}
	return nil
}

// enlargeReceiver makes room for more bytes. A receive buffer that the program has fixed stays as it is: after shrinking
// again, it would drop segments that its window has invited.
func (x *transfer) enlargeReceiver(h *Hosted, more, idle int) error {
	switch _, p := x.current(); {
	case more == 0:
	case p.relay != nil:
		if idle >= idleBeforeLifting || x.replacement != nil {
			p.relay.admit(more)
		}
	case idle < idleBeforeRelay:
		unread, err := x.sys.SockIoctl(x.fd(), unix.SIOCINQ)
		x.asked = min(max(x.asked+x.asked/8, unread+more), maxQueue)
		return errors.Join(err, openWindow(x.sys, x.fd(), x.asked))
	case !x.pinned:
		return x.startRelay(h, more)
	default: // its socket cannot be replaced
		x.awaited = 0
	}
	return nil
}

// startRelay gives the end a relay that takes more bytes, and the replacement that leads to the relay.
func (x *transfer) startRelay(h *Hosted, more int) error {
	sys := x.sys
	fd, near, err := loopbackPair(sys, fixedReceiveSize(x.recorded))
	if err != nil {
		return err
	}
	want := *x.recorded
	want.Settings = nil                                                                           // the loopback is no device of theirs
	if err = x.prepareReplacement(h, fd, &want); err == nil && want.Closed && x.restores == nil { // a restore does that at its release
		err = sys.Shutdown(fd, unix.SHUT_WR)
	}
	far, dupErr := unix.FcntlInt(uintptr(x.fd()), unix.F_DUPFD_CLOEXEC, 0) //nolint:gosec // a descriptor
	for _, s := range []int{near, far} {
		err = errors.Join(err, sys.SetSockInt(s, unix.IPPROTO_TCP, unix.TCP_CORK, 0), sys.SetSockInt(s, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1),
			sys.SetSockInt(s, unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1))
	}
	if err != nil {
		return errors.Join(dupErr, err, sys.Close(near), sys.Close(far))
	}
	p := x.replacement.jobConn
	p.sent, p.received = h.syn-x.writeAt, -x.readAt
	p.relay = &relay{
		sys: sys, direct: x.conn,
		in: relayQueue{from: far, to: near, next: x.readAt, extra: more}, out: relayQueue{from: near, to: far, next: x.writeAt},
	}
	go p.relay.run() // ends with either connection
	return nil
}

// prepareReplacement makes a connected socket the replacement of the end. It takes ownership of fd.
func (x *transfer) prepareReplacement(h *Hosted, fd int, want *image.TCPEnd) (err error) {
	r := &replacement{held: held{x.files.Keep(fd)}, jobConn: newJobConn(*want, flow{x.local, x.remote})}
	x.replacement = r
	if r.actual, err = addressesOf(x.sys, fd); err == nil {
		r.cookie, err = h.buffers.configure(fd, r.jobConn, End{Flags: x.flags, TCP: want}, nil)
	}
	return err
}
