package socket

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// connector makes connections between sockets of our own.
type connector struct {
	r         *Restored
	temporary map[netip.AddrPort]*fdstore.File // listeners for connections whose own listener is gone
	low, high uint16                           // ports that the kernel chooses from
}

// connectAll makes every connection that is not live. Those that wait to be
// accepted come last, so that no other is behind them in a listener's queue.
func (r *Restored) connectAll(ctx context.Context) (err error) {
	c := &connector{r: r, temporary: map[netip.AddrPort]*fdstore.File{}}
	if b, rerr := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range"); rerr == nil {
		_, _ = fmt.Sscan(string(b), &c.low, &c.high) // without the range, ports are bound
	}
	defer func() {
		for _, l := range c.temporary {
			err = errors.Join(err, l.Close())
		}
	}()
	err = inTurn(r.live.files, r.sockets, func(k *socket) error {
		if !k.connected() || k.file != nil || k.want.Pending {
			return nil
		}
		return k.named("connect", c.pair(ctx, k))
	})
	if err != nil {
		return err
	}
	return c.connectQueued(ctx)
}

// pair connects k with its other end, or with a stand-in for it.
func (c *connector) pair(ctx context.Context, k *socket) error {
	peer := k.peer
	if peer == nil {
		peer = &socket{files: k.files, sys: k.sys, netns: k.netns, want: k.want, local: k.remote, remote: k.local, fresh: true}
		if k.over() { // its address is forgotten
			peer.local = netip.AddrPortFrom(k.local.Addr(), 0)
		}
	}
	server, client := k, peer
	if c.listener(k) == nil && (c.listener(peer) != nil || c.chosen(k.local.Port()) || k.peer == nil) {
		server, client = peer, k
	}
	err := c.connect(ctx, client, server)
	if k.peer == nil && (errors.Is(err, unix.EADDRINUSE) || errors.Is(err, unix.EADDRNOTAVAIL)) {
		// The other end is gone, so the ports serve nobody. Its server may well be there still.
		k.local = netip.AddrPortFrom(k.local.Addr(), 0)
		peer.local = k.local
		err = c.connect(ctx, k, peer)
	}
	if k.peer == nil {
		k.stand = peer.file
	}
	if err == nil {
		err = widen(ctx, peer, k, len(k.want.Recv))
	}
	if err == nil && k.peer != nil {
		err = widen(ctx, k, peer, len(peer.want.Recv))
	}
	return err
}

// connect makes one connection.
func (c *connector) connect(ctx context.Context, client, server *socket) error {
	listeners, to, err := c.listen(ctx, server)
	if err != nil {
		return err
	}
	if err := c.client(ctx, client, to); err != nil {
		return err
	}
	if server.file, err = server.files.Make(c.accept(ctx, client, listeners)); err != nil {
		return err
	}
	if server.cookie, err = server.sys.SockCookie(server.fd()); err != nil {
		return err
	}
	if err := server.common(); err != nil {
		return err
	}
	return errors.Join(client.lockBuffers(), server.lockBuffers())
}

// chosen reports whether the kernel may have chosen the port at a connect.
func (c *connector) chosen(port uint16) bool { return port >= c.low && port <= c.high && c.low > 0 }

// listener returns the listener of the record that server was accepted from.
func (c *connector) listener(server *socket) *socket {
	var any *socket
	for _, l := range c.r.listeners[server.local.Port()] {
		if l.want.Family != server.want.Family {
			continue
		}
		if l.local.Addr() == server.local.Addr() {
			return l
		}
		if l.local.Addr().IsUnspecified() {
			any = l
		}
	}
	return any
}

// listen returns the address to connect to for server, and the listeners there. If they are several
// (SO_REUSEPORT), the kernel chooses which of them gets a connection.
func (c *connector) listen(ctx context.Context, server *socket) (_ []*fdstore.File, to netip.AddrPort, err error) {
	if l := c.listener(server); l != nil {
		return filesOf(append([]*socket{l}, c.r.sharing(l)...)), server.local, nil
	}
	at := server.local
	sys := c.r.streams.sys
	l := c.temporary[at]
	if l == nil {
		if l, err = server.files.Make(sys.Socket(-1, server.want.Family)); err != nil {
			return nil, at, err
		}
		if err = c.r.bind(ctx, l.FD(), server.want.Family, at, server.peer != nil); err == nil {
			err = sys.Listen(l.FD(), 1)
		}
		if err != nil {
			return nil, at, errors.Join(err, l.Close())
		}
		c.temporary[at] = l
	}
	if to = at; at.Port() == 0 {
		to, err = kernel.AddrOf(sys.SockName(l.FD()))
	}
	return []*fdstore.File{l}, to, err
}

// client makes a socket and connects it to a listener's address. It waits for the socket's port, unless the
// other end is gone.
func (c *connector) client(ctx context.Context, k *socket, to netip.AddrPort) error {
	begin := time.Now()
	defer c.r.noteWait(k.local, begin)
	for {
		err := c.tryClient(ctx, k, to, time.Since(begin) > forgetLimit)
		if err == nil {
			k.cookie, err = k.sys.SockCookie(k.fd())
			return err
		}
		err, k.file = errors.Join(err, k.file.Close()), nil
		inUse := errors.Is(err, unix.EADDRNOTAVAIL) || errors.Is(err, unix.EADDRINUSE)
		if !inUse || k.want.PeerGone && time.Since(begin) > forgetLimit || !c.r.mayBeFreed(k.want.Family, k.local) {
			return taken(k.local, err)
		}
		if gone := k.sys.TCPDestroy(k.netns, tuple(k.want.Family, k.local, to)); gone == nil {
			continue // permitted with CAP_NET_ADMIN
		}
		if err := sleep(ctx, portSlice); err != nil {
			return err
		}
	}
}

func (c *connector) tryClient(ctx context.Context, k *socket, to netip.AddrPort, insist bool) (err error) {
	if k.file, err = k.files.Make(k.sys.Socket(k.netns, k.want.Family)); err != nil {
		return err
	}
	if err := k.common(); err != nil {
		return err
	}
	// Otherwise a socket that answered requests would delay the last step of the
	// handshake.
	if err := k.sys.SetSockInt(k.fd(), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1); err != nil {
		return err
	}
	if err := c.choosePort(k, to, insist); err != nil {
		return err
	}
	if err := k.sys.StartConnect(k.fd(), kernel.Sockaddr(k.want.Family, to)); err != nil {
		return err
	}
	limit, cancel := context.WithTimeout(ctx, connectLimit)
	defer cancel()
	for {
		ready, err := k.sys.Poll(k.fd(), unix.POLLOUT, int(pollSlice.Milliseconds()))
		if err != nil {
			return err
		}
		if ready&(unix.POLLERR|unix.POLLHUP) != 0 {
			no, err := k.sys.SockInt(k.fd(), unix.SOL_SOCKET, unix.SO_ERROR)
			return errors.Join(fmt.Errorf("connect to %v: %w", to, unix.Errno(no)), err) //nolint:gosec // an errno
		}
		if ready&unix.POLLOUT != 0 {
			break
		}
		if limit.Err() != nil {
			return fmt.Errorf("connect to %v: %w", to, context.Cause(limit))
		}
	}
	if k.over() || k.local.Port() == 0 {
		return nil // the address of the other end is forgotten
	}
	return k.verifyLocal()
}

// choosePort gives k its old address in the same way as it first got it: a port that the kernel had
// chosen at a connect is not bound, unless insist is set.
func (c *connector) choosePort(k *socket, to netip.AddrPort, insist bool) error {
	if !insist && c.chosen(k.local.Port()) {
		if err := k.sys.SetSockInt(k.fd(), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1); err != nil {
			return err
		}
		if err := k.sys.Bind(k.fd(), kernel.Sockaddr(k.want.Family, netip.AddrPortFrom(k.local.Addr(), 0))); err != nil {
			return err
		}
		err := k.sys.PreferPort(k.fd(), k.local.Port())
		if !sockopt.Unknown(err) {
			return err
		}
	}
	if err := k.sys.SetSockInt(k.fd(), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
		return err
	}
	return k.sys.Bind(k.fd(), kernel.Sockaddr(k.want.Family, k.local))
}

// accept takes the connection of client out of a listener's queue. Outside clients that connected
// first are turned away, as by a server that restarts.
func (c *connector) accept(ctx context.Context, client *socket, listeners []*fdstore.File) (int, error) {
	if err := client.sys.PreferPort(client.fd(), 0); err != nil && !sockopt.Unknown(err) {
		return -1, err
	}
	want, err := kernel.AddrOf(client.sys.SockName(client.fd()))
	if err != nil {
		return -1, err
	}
	limit, cancel := context.WithTimeout(ctx, connectLimit)
	defer cancel()
	for turn := 0; ; turn++ {
		listener := listeners[turn%len(listeners)].FD()
		fd, ok, err := client.sys.Accept(listener)
		if err != nil {
			return -1, err
		}
		if ok {
			ours, err := client.cameFrom(fd, want)
			if err == nil && ours {
				return fd, nil
			}
			if err = errors.Join(err, client.sys.Close(fd)); err != nil {
				return -1, err
			}
			continue
		}
		if limit.Err() != nil {
			return -1, fmt.Errorf("accept: %w", context.Cause(limit))
		}
		if (turn+1)%len(listeners) != 0 {
			continue
		}
		if _, err := client.sys.Poll(listener, unix.POLLIN, int(pollSlice.Milliseconds())); err != nil {
			return -1, err
		}
	}
}

// cameFrom reports whether an accepted connection is from address want.
func (k *socket) cameFrom(fd int, want netip.AddrPort) (bool, error) {
	have, err := kernel.AddrOf(k.sys.PeerName(fd))
	if errors.Is(err, unix.ENOTCONN) { // reset already
		return false, nil
	}
	return have == want, err
}
