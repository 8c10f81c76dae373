package gate

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// idle is how long a route stays open for replies after the last datagram (RFC 4787 asks
	// for two minutes).
	idle = 2 * time.Minute
	// maxRoutes bounds the open routes: a rank may make any number of name lookups.
	maxRoutes = 4096
	// maxDatagram is the largest datagram of IPv4 in bytes.
	maxDatagram = 1<<16 - 1
)

// idle is how long the route stays open after a datagram. Each query to a name server has
// its own route.
func (r route) idle() time.Duration {
	if r.to.Port() == namesPort {
		return answering
	}
	return idle
}

// senders are the sockets from which the datagrams of ranks go out, one for each route.
// Safe for concurrent use.
type senders struct {
	mu      sync.Mutex // guards below
	byRoute map[route]net.Conn
}

func (t *senders) find(r route) (c net.Conn, full bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byRoute[r], len(t.byRoute) >= maxRoutes
}

func (t *senders) set(r route, c net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byRoute[r] = c
	if c == nil {
		delete(t.byRoute, r)
	}
}

// udp forwards a datagram, and arranges for the replies to reach the rank. A datagram that
// cannot be sent is lost, as on any network.
func (g *gate) udp(ctx context.Context, p packet) {
	if to := p.to(); to.Addr().IsMulticast() || to.Addr() == netip.AddrFrom4([4]byte{255, 255, 255, 255}) {
		return
	}
	r := route{from: p.from().Port(), to: p.to()}
	c, full := g.senders.find(r)
	if c == nil && !full {
		var err error
		if c, err = g.dialer.DialContext(ctx, "udp4", r.to.String()); err != nil {
			g.refuse(p, err)
			return
		}
		g.senders.set(r, c)
		head := append(packet(nil), p[:len(p)-len(p.transport())+udpHeader]...)
		g.work.Go(func() { g.answers(ctx, r, c, head) })
	}
	if c != nil {
		_ = c.SetReadDeadline(time.Now().Add(r.idle()))
		_, _ = c.Write(p.transport()[udpHeader:]) // the function answers reports errors
	}
}

// answers brings datagrams back to a rank until none have passed for a while. head is the
// header of a datagram from the rank.
func (g *gate) answers(ctx context.Context, r route, c net.Conn, head packet) {
	defer func() {
		g.senders.set(r, nil)
		_ = c.Close()
	}()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	for buf := make([]byte, maxDatagram); ; {
		n, err := c.Read(buf)
		switch {
		case err == nil:
			_ = c.SetReadDeadline(time.Now().Add(r.idle()))
			g.toPod(datagram(r.to, head.from(), buf[:n]))
		case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, net.ErrClosed):
			return
		case errors.Is(err, unix.ECONNREFUSED), errors.Is(err, unix.EHOSTUNREACH), errors.Is(err, unix.ENETUNREACH):
			g.refuse(head, err)
		default:
			return
		}
	}
}
