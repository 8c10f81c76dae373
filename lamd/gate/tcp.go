package gate

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
)

// doorPort is where the pod's kernel takes the connections that ranks make to the
// outside. No rank can have a port below 1024.
const doorPort = 1

// How long a connection is remembered.
const (
	// taking covers the handshake at the door, which stays within one kernel: after this time
	// the rank is no longer waiting.
	taking = 10 * time.Second
	// leaving is for the last packets, and longer than TIME_WAIT.
	leaving = 70 * time.Second
)

// route identifies a rank's connection or datagrams: the rank's port and the destination.
type route struct {
	from uint16
	to   netip.AddrPort
}

// passage is a TCP connection of a rank to the outside. It ends at the door, where it seems to come
// from port of the host outside, and continues from the gate as a second connection.
type passage struct {
	route
	port uint16
	door chan *net.TCPConn // its end at the door, once

	connected, ended bool // guarded by passages
}

// passages are the connections of a pod indexed by both of their names. Safe for concurrent use.
type passages struct {
	mu     sync.Mutex // guards below
	byRank map[route]*passage
	byDoor map[uint16]*passage
	newest uint16
}

// find returns the connection of a packet from a rank, and whether the host has connected.
// The first packet of a connection creates a new entry and sets fresh.
func (t *passages) find(r route, first bool) (s *passage, connected, fresh bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s = t.byRank[r]
	if s != nil && !(first && s.ended) {
		return s, s.connected, false
	}
	if !first || len(t.byDoor) == 1<<16-1 {
		return nil, false, false
	}
	for t.newest++; t.newest == 0 || t.byDoor[t.newest] != nil; t.newest++ {
	}
	s = &passage{route: r, port: t.newest, door: make(chan *net.TCPConn, 1)}
	t.byRank[r], t.byDoor[s.port] = s, s
	return s, false, true
}

// at returns the connection that the door knows by the address a.
func (t *passages) at(a netip.AddrPort) *passage {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.byDoor[a.Port()]; s != nil && s.to.Addr() == a.Addr() {
		return s
	}
	return nil
}

// change notes what became of a connection.
func (t *passages) change(s *passage, connected, ended bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.connected, s.ended = connected, ended
}

func (t *passages) forget(s *passage) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.byDoor, s.port)
	if t.byRank[s.route] == s { // else its rank uses the port again
		delete(t.byRank, s.route)
	}
}

// tcp passes a packet on between a rank and the door.
func (g *gate) tcp(ctx context.Context, p packet) {
	if p.from().Port() == doorPort {
		if s := g.passages.at(p.to()); s != nil {
			p.turn(s.to.Port(), s.from)
			g.toPod(p)
		}
		return
	}
	first := p.flags()&(flagSYN|flagACK|flagRST) == flagSYN
	s, connected, fresh := g.passages.find(route{from: p.from().Port(), to: p.to()}, first)
	switch {
	case s == nil:
		g.toPod(p.reset())
	case connected:
		p.turn(s.port, doorPort)
		g.toPod(p)
	case fresh:
		p = append(packet(nil), p...) // the buffer is the caller's
		g.work.Go(func() { g.carry(ctx, s, p) })
	}
}

// carry connects to the outside, lets the rank's first packet through to the door only
// then, and passes bytes until both ends have ended. So connect(2) gives a rank the same
// result as on the host.
func (g *gate) carry(ctx context.Context, s *passage, first packet) {
	defer g.passages.forget(s)
	conn, err := g.dialer.DialContext(ctx, "tcp4", s.to.String())
	if err != nil {
		g.refuse(first, err)
		return
	}
	host := conn.(*net.TCPConn) //nolint:forcetypeassert // by the name of the network
	defer func() { _ = host.Close() }()
	g.passages.change(s, true, false)
	first.turn(s.port, doorPort)
	g.toPod(first)
	select {
	case <-ctx.Done():
		return
	case <-time.After(taking):
		return
	case door := <-s.door:
		join(ctx, door, host)
	}
	g.passages.change(s, true, true)
	wait.Sleep(ctx, leaving)
}

// refuse answers the first packet of a connection, or a datagram, that could not be sent on. If the
// protocols have no answer for the error, the rank waits for its timeout, as on the host.
func (g *gate) refuse(p packet, err error) {
	switch {
	case errors.Is(err, unix.ECONNREFUSED) && p[protocol] == protoTCP:
		g.toPod(p.reset())
	case errors.Is(err, unix.ECONNREFUSED):
		g.toPod(p.unreachable(noPort))
	case errors.Is(err, unix.ENETUNREACH):
		g.toPod(p.unreachable(noNetwork))
	case errors.Is(err, unix.EHOSTUNREACH), errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES):
		g.toPod(p.unreachable(noHost))
	}
}

// accept is l.Accept that waits while there are no descriptors.
func accept(ctx context.Context, l net.Listener) (net.Conn, error) {
	for {
		conn, err := l.Accept()
		if err == nil || errors.Is(err, net.ErrClosed) || ctx.Err() != nil {
			return conn, err
		}
		wait.Sleep(ctx, 100*time.Millisecond)
	}
}

// take gives connections that arrive at the door to the goroutines that carry them.
func (g *gate) take(ctx context.Context, door net.Listener) error {
	for {
		conn, err := accept(ctx, door)
		if err != nil {
			return err
		}
		c := conn.(*net.TCPConn)                                                    //nolint:forcetypeassert // its listener is one of TCP
		if s := g.passages.at(c.RemoteAddr().(*net.TCPAddr).AddrPort()); s != nil { //nolint:forcetypeassert // likewise
			select {
			case s.door <- c:
				continue
			default:
			}
		}
		_ = c.Close() // nobody waits for it
	}
}

// lastly is how long a server may take to accept the data that a pod sent before it ended.
const lastly = time.Minute

// join passes bytes between two connections until both directions have ended. When one
// connection breaks, the other one is reset. But data that a sent before it ended its
// stream is still delivered through b, even when ctx ends.
func join(ctx context.Context, a, b *net.TCPConn) {
	var ended atomic.Bool // a has reached the end of its stream
	var there sync.WaitGroup
	breakBoth := func() {
		_ = a.SetLinger(0)
		_ = a.Close() // also ends the other direction
		if ended.Load() {
			_ = b.SetWriteDeadline(time.Now().Add(lastly))
			there.Wait()
		} else {
			_ = b.SetLinger(0)
		}
		_ = b.Close()
	}
	defer context.AfterFunc(ctx, breakBoth)()
	said := make(chan []byte, 128) // more than the kernel buffers for a stream
	there.Go(func() {
		for data := range said {
			if _, err := b.Write(data); err != nil {
				_ = b.SetLinger(0)
				_ = b.Close()
			}
		}
		if ended.Load() {
			_ = b.CloseWrite() // else it is broken
		}
	})
	var back sync.WaitGroup
	back.Go(func() {
		_, err := io.Copy(a, b)
		if err == nil {
			err = a.CloseWrite()
		}
		if err != nil {
			breakBoth()
		}
	})
	err := listenTo(a, said)
	ended.Store(err == nil)
	close(said)
	if err != nil {
		breakBoth()
	}
	there.Wait()
	back.Wait()
	_, _ = a.Close(), b.Close() // both have ended
}

// listenTo gives what arrives at a connection to said, until its stream ends.
func listenTo(a *net.TCPConn, said chan<- []byte) error {
	for {
		data := make([]byte, 64<<10)
		n, err := a.Read(data)
		if n > 0 {
			said <- data[:n]
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}
