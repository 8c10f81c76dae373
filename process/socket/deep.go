package socket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// A deep connection has buffers that net.core.wmem_max and rmem_max do not limit. The kernel tunes its send
// buffer, which covers what is on the wire, and TCP_NOTSENT_LOWAT bounds the rest. Its receive buffer is fixed,
// and grows only while bytes that are written again do not fit.
const (
	deepReceive = 1536 << 10 // bytes of the receive buffer; with deepUnsent, they must fit that of a pod
	deepUnsent  = 256 << 10  // bytes that may wait at the sender for room at the receiver
	deepHolds   = 2 << 20    // bytes in flight with which a connection can still be promoted
	deepStep    = 256 << 10  // bytes by which a receive buffer grows
)

// offerDeep is the key with which a pod says, among the names of its moves, that its host permits deep connections.
const offerDeep = "deep"

// permitsDeep reports whether the host of a socket lets a receive buffer grow to hold deepHolds. It changes
// the socket's buffer.
func permitsDeep(sys *kernel.Sys, fd int) bool {
	if sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK, 0) != nil || sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT, deepHolds) != nil {
		return false
	}
	got, err := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT)
	return errors.Join(err, sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1)) == nil && got == deepHolds
}

// deepen makes the new connection of m a deep one.
func (m *move) deepen(t *promotions) error {
	p := m.to
	p.deep, p.room = true, roomMost
	delete(p.ours, optSndBuf)
	if lowat := m.tcp.Options[optNotSent]; lowat <= 0 || lowat > deepUnsent {
		p.ours[optNotSent] = deepUnsent
		if err := m.sys.SetSockInt(m.host, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, deepUnsent); err != nil {
			return err
		}
	}
	if err := errors.Join(m.sys.SetSockInt(m.host, unix.SOL_SOCKET, unix.SO_SNDBUF, t.room/2),
		m.sys.SetSockInt(m.host, unix.SOL_SOCKET, unix.SO_BUF_LOCK, unix.SOCK_RCVBUF_LOCK)); err != nil {
		return err
	}
	size, err := t.resize(m.host, deepReceive)
	p.ours[optRcvBuf] = size
	return err
}

// resize fixes the receive buffer of a host socket at size bytes or a little less, as far as the host permits.
// It returns the size that getsockopt reports.
func (t *promotions) resize(fd, size int) (got int, err error) {
	if err := t.sys.SetSockInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, min(size, t.receiveMost)/2); err != nil {
		return 0, err
	}
	if size > t.receiveMost {
		err = stretch(t.sys, fd, size)
	}
	got, gotErr := t.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
	return got, errors.Join(err, gotErr, t.sys.SetSockInt(fd, unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP, size))
}

// stretch grows a fixed receive buffer beyond net.core.rmem_max. The kernel grows one that is not fixed until
// it holds SO_RCVLOWAT bytes, up to half of net.ipv4.tcp_rmem. The overhead that it adds depends on the
// network card, so the size is approached from below.
//
// Source: tcp_set_rcvlowat in net/ipv4/tcp.c.
func stretch(sys *kernel.Sys, fd, size int) (err error) {
	set := func(opt, v int) error { return sys.SetSockInt(fd, unix.SOL_SOCKET, opt, v) }
	lock, err := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK)
	lowat, lowatErr := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT)
	if err := errors.Join(err, lowatErr); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, set(unix.SO_BUF_LOCK, lock), set(unix.SO_RCVLOWAT, lowat)) }()
	if err := set(unix.SO_BUF_LOCK, lock&^unix.SOCK_RCVBUF_LOCK); err != nil {
		return err
	}
	for bytes := size / 256; bytes <= size; {
		if err := set(unix.SO_RCVLOWAT, bytes); err != nil {
			return err
		}
		got, err := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
		if err != nil || got+got/16 >= size {
			return err
		}
		bytes = max(bytes*size/got, bytes+1) // they need at most got, so this never overshoots
	}
	return nil
}

// refill is a deep connection while its bytes in flight are written again.
type refill struct {
	*move
	left  []byte // still to be written
	size  int    // of the receive buffer before it grew; 0 if it has not
	asked int    // the size to which it was last told to grow
}

// refill writes bytes into deep connections, in rounds that both pods take together. Each writes what fits,
// and names the connections that have bytes left; the other grows their receive buffers.
func (t *talk) refill(ctx context.Context, all map[string]*refill) error {
	for len(all) > 0 {
		full := word{}
		for name, r := range all {
			if err := r.write(ctx); err != nil {
				return fmt.Errorf("%s: %w", r.end.name(), err)
			}
			if len(r.left) > 0 {
				full[name] = nil
			}
		}
		theirs, err := t.exchange(ctx, full)
		if err != nil {
			return fmt.Errorf("no room yet in %v: %w", slices.Sorted(maps.Keys(full)), err)
		}
		if len(full)+len(theirs) == 0 {
			break
		}
		for name, r := range all {
			if _, asks := theirs[name]; asks {
				err = errors.Join(err, r.grow(t.set.streams.promoted))
			}
		}
		if err != nil {
			return err
		}
		if _, err := t.exchange(ctx, word{}); err != nil { // or the sender would ask again before it sees the room
			return err
		}
	}
	for _, r := range all {
		if err := r.shrink(t.set.streams.promoted); err != nil {
			return fmt.Errorf("%s: %w", r.end.name(), err)
		}
	}
	return nil
}

// write writes until nothing is left, or both the send buffer and the receiver are full.
func (r *refill) write(ctx context.Context) (err error) {
	if len(r.left) == 0 {
		return nil
	}
	lowat, err := r.sys.SockInt(r.host, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT)
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, r.sys.SetSockInt(r.host, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, lowat))
	}()
	if err := r.sys.SetSockInt(r.host, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, math.MaxInt32); err != nil {
		return err
	}
	for idle := false; len(r.left) > 0; {
		n, err := r.sys.Send(r.host, r.left)
		if r.left = r.left[n:]; err != nil || n == 0 && idle {
			return err
		}
		if idle = false; n > 0 {
			continue
		}
		_, err = r.sys.Poll(r.host, unix.POLLOUT, 1)
		info, infoErr := r.sys.TCPInfo(r.host)
		if err := errors.Join(err, infoErr, context.Cause(ctx)); err != nil {
			return err
		}
		idle = info.Unacked == 0
	}
	return nil
}

// grow enlarges the receive buffer by a step, and tells the sender.
func (r *refill) grow(t *promotions) (err error) {
	if r.size == 0 {
		if r.size, err = r.sys.SockInt(r.host, unix.SOL_SOCKET, unix.SO_RCVBUF); err != nil {
			return err
		}
		r.asked = r.size
	}
	r.asked = min(r.asked+deepStep, maxQueue)
	if _, err := t.resize(r.host, r.asked); err != nil {
		return err
	}
	_, err = r.sys.Peek(r.host, make([]byte, 1), 0) // the kernel announces a larger window only after a read
	return err
}

// shrink gives a receive buffer that has grown its size again. It keeps its bytes.
func (r *refill) shrink(t *promotions) (err error) {
	switch p := r.promotion(); r.size {
	case 0:
	case p.ours[optRcvBuf]:
		p.ours[optRcvBuf], err = t.resize(r.host, deepReceive)
	default: // the program has set it
		_, err = t.resize(r.host, r.size)
	}
	return err
}
