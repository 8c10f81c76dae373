package membership

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

// watched is the transport that memberlist uses: UDP and TCP, or an injected one. memberlist dials a member
// when its pings get no answer, which is the first sign of trouble, long before its own verdict. onFail is
// called when such a dial begins, and whenever a dial of a named member fails. Dials end with ctx.
type watched struct {
	memberlist.NodeAwareTransport
	ctx    context.Context //nolint:containedctx // memberlist's interface has no context
	label  string
	dial   func(ctx context.Context, addr memberlist.Address) (net.Conn, error)
	onFail func(name string)

	try func(ctx context.Context, addr memberlist.Address, limit time.Duration) (net.Conn, error) // dial for knock
}

// newWatched binds the sockets unless inner is given.
//
// Expected errors: the bind errors of net.ListenTCP and net.ListenUDP.
func newWatched(ctx context.Context, cfg *Config, logger *log.Logger, onFail func(string)) (*watched, error) {
	w := &watched{ctx: ctx, label: cfg.Cluster, onFail: onFail}
	if inner := cfg.Transport; inner != nil {
		aware, ok := inner.(memberlist.NodeAwareTransport)
		if !ok {
			return nil, fmt.Errorf("membership: transport %T: does not know nodes", inner)
		}
		w.NodeAwareTransport = aware
		w.dial = func(ctx context.Context, a memberlist.Address) (net.Conn, error) {
			return aware.DialAddressTimeout(a, untilDeadline(ctx))
		}
		w.try = func(_ context.Context, a memberlist.Address, limit time.Duration) (net.Conn, error) {
			return aware.DialAddressTimeout(a, limit)
		}
		return w, nil
	}
	nt, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{
		BindAddrs: []string{cfg.Addr.String()},
		BindPort:  cfg.Port,
		Logger:    logger,
	})
	if err != nil {
		return nil, fmt.Errorf("membership: bind %s: %w", cfg.selfAddr(), err)
	}
	w.NodeAwareTransport, w.try = nt, tryTCP
	w.dial = func(ctx context.Context, a memberlist.Address) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "tcp", a.Addr)
	}
	return w, nil
}

// tryTCP dials, and gives up when the kernel has no connection after limit. A deadline would also fail a dial
// that has succeeded while this process was waiting for a core. The process would then report the member as
// unreachable to all others, whose probes would add to the load.
func tryTCP(ctx context.Context, a memberlist.Address, limit time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	stop := func() bool { return false }
	defer func() { stop() }()
	d := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		stop = time.AfterFunc(limit, func() {
			if !connected(c) {
				cancel()
			}
		}).Stop
		return nil
	}}
	return d.DialContext(ctx, "tcp", a.Addr)
}

// connected reports whether a socket has a peer.
func connected(c syscall.RawConn) (has bool) {
	_ = c.Control(func(fd uintptr) { // a closed socket has no peer
		_, err := syscall.Getpeername(int(fd))
		has = err == nil
	})
	return has
}

// untilDeadline is the time left in ctx, which always has a deadline here.
func untilDeadline(ctx context.Context) time.Duration {
	d, ok := ctx.Deadline()
	if !ok {
		return joinTimeout
	}
	return time.Until(d)
}

// DialTimeout implements memberlist.Transport.
func (w *watched) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return w.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (w *watched) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(w.ctx, timeout)
	defer cancel()
	if a.Name != "" && timeout < joinTimeout {
		w.onFail(a.Name) // a fallback: the pings got no answer
	}
	conn, err := w.dial(ctx, a)
	if err != nil {
		if a.Name != "" && w.ctx.Err() == nil {
			w.onFail(a.Name)
		}
		return nil, fmt.Errorf("membership: dial %s: %w", a.Addr, err)
	}
	return conn, nil
}

// knock dials a member's gossip port and closes the connection. It sends the label so that the other side
// logs no error.
func (w *watched) knock(ctx context.Context, a memberlist.Address, limit time.Duration) reach {
	conn, err := w.try(ctx, a, limit)
	if err == nil {
		if w.label != "" {
			_ = memberlist.AddLabelHeaderToStream(conn, w.label) // a courtesy only
		}
		_ = conn.Close()
		return reachAccepted
	}
	if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) {
		return reachRefused
	}
	return reachNone
}
