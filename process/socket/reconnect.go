package socket

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
)

// A restore makes the connections of a batch directly. Only the talk is authenticated, and it carries:
//
//	acceptor: where each connection is to go, and a token
//	dialer:   where each comes from
//
// The acceptor resets connections from other addresses unread, so a stranger cannot make it wait. The token tells the
// dialer's connection from an older one with the same addresses. Each batch has its own listeners, so the dialer never
// runs out of ports. If the dialer does not reach one, it names no addresses, and the daemons make the connections.

// endpoint is one side of a connection that is being made.
type endpoint struct {
	At    netip.AddrPort
	Token string
}

// dialBatch gives each end of a batch a connection to the other pod.
func (t *talk) dialBatch(ctx context.Context, batch []*transfer, host netip.Addr) error {
	mine := make([]endpoint, len(batch))
	theirs, err := exchangeList(ctx, t, mine)
	if err != nil {
		return err
	}
	tokens, reached := map[*transfer][]byte{}, map[netip.AddrPort]bool{}
	for i, x := range batch {
		if x.file, err = x.files.Make(newSocket(x.sys, fixedReceiveSize(x.recorded))); err != nil {
			return fmt.Errorf("connect to %v: %w", theirs[i].At, err)
		}
		at := theirs[i].At
		mine[i].At, err = dialFrom(x.sys, x.fd(), host, at)
		if !reached[at] && !at.Addr().IsLoopback() && (err != nil || !awaitHandshake(x.sys, x.fd(), handshakeLimit)) {
			return t.abortDials(ctx, batch)
		}
		if reached[at] = true; err != nil {
			return fmt.Errorf("connect to %v: %w", at, err)
		}
		tokens[x] = []byte(theirs[i].Token)
		x.conn.actual, x.conn.sent = flow{mine[i].At, theirs[i].At}, t.set.streams.hosted.syn+uint32(len(tokens[x])) //nolint:gosec // short
	}
	if _, err := exchangeList(ctx, t, mine); err != nil {
		return err
	}
	for len(tokens) > 0 { // in any order: the acceptor may wait for one, with no room in its queue for another
		var late *transfer
		for x, token := range tokens {
			n, err := x.sys.Send(x.fd(), token)
			if err = errors.Join(err, context.Cause(ctx)); err != nil {
				return fmt.Errorf("connect to %v: %w", x.conn.actual.remote, err)
			}
			if tokens[x] = token[n:]; n == len(token) {
				delete(tokens, x)
			} else {
				late = x
			}
		}
		if late != nil {
			_, _ = late.sys.Poll(late.fd(), unix.POLLOUT, int(pollSlice.Milliseconds())) // the next send says what is wrong
		}
	}
	return nil
}

// abortDials closes the sockets of a batch, tells the acceptor, and returns ErrBlocked.
func (t *talk) abortDials(ctx context.Context, batch []*transfer) error {
	_, err := exchangeList(ctx, t, make([]endpoint, len(batch)))
	for _, x := range batch {
		err, x.file = errors.Join(err, x.file.Close()), nil
	}
	return cmp.Or(err, ErrBlocked)
}

// joinBatch has the daemons make the connections of a batch.
func (t *talk) joinBatch(ctx context.Context, batch []*transfer, _ netip.Addr) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, x := range batch {
		g.Go(func() (err error) {
			if x.file, err = x.files.Make(t.set.streams.hosted.hosts.Join(ctx, t.pod, t.name+" "+x.move.name)); err != nil {
				return err
			}
			x.recorded, x.joined = adaptToDaemonPort(x.recorded), true
			info, infoErr := x.sys.TCPInfo(x.fd())
			actual, gone := addressesOf(x.sys, x.fd())
			x.conn.actual, x.conn.received = actual, uint32(info.Received) //nolint:gosec // a handshake
			x.conn.sent, err = written(x.sys, x.fd())
			if size := fixedReceiveSize(x.recorded); err == nil && size > 0 {
				err = setBuffer(x.sys, x.fd(), unix.SO_RCVBUF, unix.SO_RCVBUFFORCE, size)
			}
			progress.Made()
			return errors.Join(err, infoErr, gone)
		})
	}
	return g.Wait()
}

// newSocket returns a socket that does not block. Unless receiveSize is 0, it fixes the receive buffer: after the
// handshake, the first window would exceed a small one.
func newSocket(sys *kernel.Sys, receiveSize int) (int, error) {
	fd, err := sys.Socket(-1, unix.AF_INET)
	if err != nil {
		return -1, err
	}
	if err = sys.SetFileFlags(fd, unix.O_NONBLOCK); err == nil && receiveSize > 0 {
		err = setBuffer(sys, fd, unix.SO_RCVBUF, unix.SO_RCVBUFFORCE, receiveSize)
	}
	if err != nil {
		return -1, errors.Join(err, sys.Close(fd))
	}
	return fd, nil
}

// dialFrom begins a connection, and returns its local address. Connections to different listeners can share its port.
func dialFrom(sys *kernel.Sys, fd int, host netip.Addr, to netip.AddrPort) (netip.AddrPort, error) {
	err := errors.Join(sys.SetSockInt(fd, unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1),
		sys.Bind(fd, kernel.Sockaddr(unix.AF_INET, netip.AddrPortFrom(host, 0))), sys.SetSockInt(fd, unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 0))
	if err == nil {
		err = sys.Connect(fd, kernel.Sockaddr(unix.AF_INET, to))
	}
	if err != nil && !errors.Is(err, unix.EINPROGRESS) {
		return netip.AddrPort{}, err
	}
	return kernel.AddrOf(sys.SockName(fd))
}

// acceptBatch is the other side of dialBatch.
func (t *talk) acceptBatch(ctx context.Context, batch []*transfer, host netip.Addr) (err error) {
	listeners := map[int]*acceptor{} // by the size of the receive buffer, which connections inherit
	defer func() {
		for _, l := range listeners {
			err = errors.Join(err, l.sys.Close(l.fd))
		}
	}()
	mine, token := make([]endpoint, len(batch)), rand.Text()
	for i, x := range batch {
		size := fixedReceiveSize(x.recorded)
		if listeners[size] == nil {
			l, err := newAcceptor(x.sys, host, size)
			if err != nil {
				return fmt.Errorf("listen at %v: %w", host, err)
			}
			listeners[size] = l
		}
		mine[i] = endpoint{listeners[size].at, token}
	}
	if _, err := exchangeList(ctx, t, mine); err != nil {
		return err
	}
	theirs, err := exchangeList(ctx, t, make([]endpoint, len(batch)))
	if err != nil {
		return err
	}
	if !theirs[0].At.IsValid() {
		return ErrBlocked
	}
	for i, x := range batch {
		x.conn.actual, x.conn.received = flow{mine[i].At, theirs[i].At}, uint32(len(token)) //nolint:gosec // short
		listeners[fixedReceiveSize(x.recorded)].expected[theirs[i].At] = func(fd int) { x.file = x.files.Keep(fd) }
	}
	for _, l := range listeners {
		if err := l.acceptExpected(ctx, token); err != nil {
			return fmt.Errorf("accept at %v: %w", l.at, err)
		}
	}
	return nil
}

// acceptor is a temporary listener for connections from known addresses.
type acceptor struct {
	sys      *kernel.Sys
	fd       int
	at       netip.AddrPort
	expected map[netip.AddrPort]func(fd int) // takes the connection from there
}

func newAcceptor(sys *kernel.Sys, host netip.Addr, receiveSize int) (*acceptor, error) {
	fd, err := newSocket(sys, receiveSize)
	if err != nil {
		return nil, err
	}
	l := &acceptor{sys: sys, fd: fd, expected: map[netip.AddrPort]func(int){}}
	if err = sys.Bind(fd, kernel.Sockaddr(unix.AF_INET, netip.AddrPortFrom(host, 0))); err == nil {
		err = sys.Listen(fd, unix.SOMAXCONN)
	}
	if err == nil {
		l.at, err = kernel.AddrOf(sys.SockName(fd))
	}
	if err != nil {
		return nil, errors.Join(err, sys.Close(fd))
	}
	return l, nil
}

// acceptExpected accepts until all expected connections have come and sent the token. It resets the others.
func (l *acceptor) acceptExpected(ctx context.Context, token string) error {
	for len(l.expected) > 0 {
		fd, sa, err := unix.Accept4(l.fd, unix.SOCK_CLOEXEC)
		if err == nil {
			from, _ := kernel.AddrPort(sa) // it is of the listener's family
			if take := l.expected[from]; take != nil && l.readsToken(ctx, fd, token) {
				take(fd)
				delete(l.expected, from)
				continue
			}
			err = errors.Join(l.sys.SetSockLinger(fd, true, 0), l.sys.Close(fd))
		} else if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.ECONNABORTED) {
			_, err = l.sys.Poll(l.fd, unix.POLLIN, int(pollSlice.Milliseconds()))
		}
		if err = errors.Join(err, context.Cause(ctx)); err != nil {
			return err
		}
	}
	return nil
}

func (l *acceptor) readsToken(ctx context.Context, fd int, token string) bool {
	got := make([]byte, len(token))
	for rest := got; len(rest) > 0; {
		n, ok, err := l.sys.Receive(fd, rest)
		if !ok && err == nil {
			_, err = l.sys.Poll(fd, unix.POLLIN, int(pollSlice.Milliseconds()))
		}
		if err != nil || ok && n == 0 || ctx.Err() != nil {
			return false
		}
		rest = rest[n:]
	}
	return string(got) == token
}

func loopback() netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, 1}) }

// loopbackPair returns the two ends of a new connection. The client is from newSocket.
func loopbackPair(sys *kernel.Sys, receiveSize int) (client, server int, err error) {
	l, err := newAcceptor(sys, loopback(), 0)
	if err != nil {
		return -1, -1, err
	}
	defer func() { _ = sys.Close(l.fd) }() // it has no bytes
	if client, err = newSocket(sys, receiveSize); err != nil {
		return -1, -1, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), connectLimit)
	defer cancel()
	from, err := dialFrom(sys, client, loopback(), l.at)
	if l.expected[from] = func(fd int) { server = fd }; err == nil {
		err = l.acceptExpected(ctx, "")
	}
	if err != nil {
		return -1, -1, errors.Join(err, sys.Close(client))
	}
	return client, server, nil
}

func addressesOf(sys *kernel.Sys, fd int) (flow, error) {
	local, err := kernel.AddrOf(sys.SockName(fd))
	remote, remoteErr := kernel.AddrOf(sys.PeerName(fd))
	return flow{local, remote}, errors.Join(err, remoteErr)
}
