package socket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// How long a capture waits for bytes in flight to reach their receiver. Those
// that take longer have no room there.
const (
	settleTries = 20
	settleSlice = time.Millisecond
	// drainLimit bounds the reading and writing of one direction, regardless of the caller's context:
	// stopping half-way would lose the bytes.
	drainLimit = 30 * time.Second
)

// settle waits until the bytes in flight have reached their receivers, and
// captures those that have no room there.
//
// Expected errors: *Refusal when such bytes cannot be read and written again.
func (set *Set) settle(ctx context.Context) error {
	if err := set.captureQueues(ctx); err != nil {
		return err
	}
	open := where(set.ends, (*end).connected) // directions with bytes in flight, as their senders
	for try := range settleTries {
		err := each(ctx, set.files, open, grainQuick, func(e *end) error { return e.named("capture", e.flush()) })
		if open = where(open, func(e *end) bool { return e.unsent }); err != nil || len(open) == 0 {
			return err
		}
		var receivers []*end
		for _, e := range open {
			if e.peer != nil {
				receivers = append(receivers, e.peer)
			}
		}
		err = each(ctx, set.files, receivers, grainQuick, func(e *end) error { // acknowledge now, not after a while
			return e.named("capture", e.sys.SetSockInt(e.fd(), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1))
		})
		if err != nil {
			return err
		}
		if err := sleep(ctx, time.Duration(min(try, 5))*settleSlice); err != nil {
			return err
		}
	}
	return inTurn(set.files, open, func(e *end) error { return set.overflow(ctx, e) })
}

// flush finds out whether e has bytes that its receiver has not acknowledged. The first call sends what e holds back.
func (e *end) flush() error {
	if !e.gotSend {
		e.gotSend, e.tcp.Closed = true, finSent(e.tcp.State)
		if e.tcp.Options[sockopt.Cork] != 0 {
			if err := e.cork(); err != nil {
				return err
			}
		}
	}
	n, err := e.sys.SockIoctl(e.fd(), unix.SIOCOUTQ)
	e.unsent = n != 0 && !e.requeues
	return err
}

// cork sends what the option TCP_CORK holds back, and sets the option again.
func (e *end) cork() error {
	err := e.sys.SetSockInt(e.fd(), unix.IPPROTO_TCP, unix.TCP_CORK, 0)
	return errors.Join(err, twice(func() error {
		return e.sys.SetSockInt(e.fd(), unix.IPPROTO_TCP, unix.TCP_CORK, 1)
	}))
}

// overflow captures a direction with more bytes than the receiver takes.
func (set *Set) overflow(ctx context.Context, e *end) error {
	if err := ctx.Err(); err != nil {
		return context.Cause(ctx)
	}
	why := ""
	switch {
	case e.tcp.PeerGone:
		return nil // they will never be read
	case e.peer == nil:
		why = "bytes wait behind a connection that was not accepted yet"
	case e.tcp.Closed:
		why = "bytes before the end of the stream have no room at the receiver yet"
		if err := e.letThrough(); err != nil { // for the next attempt: nothing can be written after the FIN
			return fmt.Errorf("stream: capture %s: %w", e.name(), err)
		}
	default:
		var err error
		if why, err = e.checkRoom(); err != nil {
			return fmt.Errorf("stream: capture %s: %w", e.name(), err)
		}
	}
	if why != "" {
		return &Refusal{Obstacles: []Obstacle{{Rank: e.rank, FD: e.at, Flow: e.flow(), Reason: why, Retry: true}}}
	}
	all, err := exchangeWithRoom(ctx, e)
	if err != nil {
		return fmt.Errorf("stream: capture %s: %w", e.name(), err)
	}
	e.peer.tcp.Recv, e.peer.gotRecv, e.peer.drained = all, true, true
	return nil
}

// exchangeWithRoom runs exchange with a receive buffer that is large enough for all bytes. Otherwise they
// may not fit a second time, for example when the program has shrunk the buffer since they arrived.
func exchangeWithRoom(ctx context.Context, e *end) (all []byte, err error) {
	to, options := e.peer.fd(), e.peer.tcp.Options
	if lock := options[sockopt.BufLock]; lock&unix.SOCK_RCVBUF_LOCK != 0 {
		if err := e.sys.SetSockInt(to, unix.SOL_SOCKET, unix.SO_BUF_LOCK, lock&^unix.SOCK_RCVBUF_LOCK); err != nil {
			return nil, err
		}
		defer func() {
			err = errors.Join(err, twice(func() error {
				return setBuffer(e.sys, to, unix.SO_RCVBUF, unix.SO_RCVBUFFORCE, options[sockopt.RcvBuf])
			}))
		}()
	}
	if err := e.letThrough(); err != nil {
		return nil, err
	}
	return exchange(ctx, e)
}

// letThrough gives the receiver room for what e has still to send.
func (e *end) letThrough() error {
	left, err := e.sys.SockIoctl(e.fd(), unix.SIOCOUTQ)
	there, err2 := e.sys.SockIoctl(e.peer.fd(), unix.SIOCINQ)
	if err := errors.Join(err, err2); err != nil {
		return err
	}
	if err := growBuffer(e.sys, e.peer.fd(), 2*(left+there)); err != nil {
		return err
	}
	_, err = e.sys.Peek(e.peer.fd(), make([]byte, 1), 0) // a read makes the kernel announce its window
	return err
}

// exchange reads all bytes of a direction and writes them again. It goes on after
// the end of ctx, as bytes that were read would be lost.
func exchange(ctx context.Context, e *end) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainLimit)
	defer cancel()
	var all []byte
	var failed error
	for failures := 0; failures < 2; {
		more, done, err := drainOnce(e.sys, e.fd(), e.peer.fd())
		if all = append(all, more...); err != nil {
			failed = err
			failures++
			continue
		}
		failed = nil
		if done {
			break
		}
		if ctx.Err() != nil {
			failed = context.Cause(ctx)
			break
		}
	}
	rest := all
	for failures := 0; len(rest) > 0; {
		n, err := e.sys.Send(e.fd(), rest)
		if err == nil && n == 0 {
			_, err = e.sys.Poll(e.fd(), unix.POLLOUT, int(pollSlice.Milliseconds()))
		}
		rest = rest[n:]
		if err == nil && ctx.Err() == nil {
			continue
		}
		if failures++; failures >= 2 {
			return nil, errors.Join(fmt.Errorf("%d of %d bytes could not be written again: the connection has lost them",
				len(rest), len(all)), err, failed)
		}
	}
	return all, failed
}

// drainOnce takes what the receiver has; done says that no more is coming.
func drainOnce(sys *kernel.Sys, from, to int) (got []byte, done bool, err error) {
	left, err := sys.SockIoctl(from, unix.SIOCOUTQ)
	if err != nil {
		return nil, false, err
	}
	there, err := sys.SockIoctl(to, unix.SIOCINQ)
	if err != nil {
		return nil, false, err
	}
	buf := make([]byte, min(max(there+left, 1), 256<<10))
	n, ok, err := sys.Receive(to, buf)
	if err != nil || ok && n == 0 {
		return nil, ok, err
	}
	if !ok {
		if left == 0 {
			return nil, true, nil
		}
		_, err = sys.Poll(to, unix.POLLIN, 2)
		return nil, false, err
	}
	return buf[:n:n], false, nil
}

// peekRecv copies what can be read at e, whose other end is silent.
func (e *end) peekRecv() error {
	ready, err := e.pollReceived()
	if err != nil {
		return err
	}
	e.tcp.EOF = finReceived(e.tcp.State) || ready&unix.POLLRDHUP != 0
	if e.drained {
		return nil
	}
	n, err := e.sys.SockIoctl(e.fd(), unix.SIOCINQ)
	if err != nil {
		return err
	}
	if n < 0 || n > maxQueue {
		return fmt.Errorf("receive queue of %d bytes", n)
	}
	var buf []byte
	if n > 0 {
		buf = make([]byte, n)
		got, err := e.sys.Peek(e.fd(), buf, 0)
		if err != nil {
			return err
		}
		if got != n {
			return errors.New("receive queue does not hold still")
		}
	}
	e.tcp.Recv, e.gotRecv = buf, true
	return nil
}

// sleep waits for d or the end of ctx.
func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
