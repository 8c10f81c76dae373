package gate

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// maxServers is how many name servers programs heed (MAXNS of resolv.h).
const maxServers = 3

// resolvers returns the name servers of a resolv.conf(5) that are on the host's own
// loopback, as systemd-resolved and dnsmasq are: the pod has a different loopback.
func resolvers(conf io.Reader) (out []netip.Addr) {
	for lines := bufio.NewScanner(conf); lines.Scan() && len(out) < maxServers; {
		w := strings.Fields(lines.Text())
		if len(w) < 2 || w[0] != "nameserver" {
			continue
		}
		if a, err := netip.ParseAddr(w[1]); err == nil && a.Is4() && a.IsLoopback() && !slices.Contains(out, a) {
			out = append(out, a)
		}
	}
	return out
}

const (
	namesPort = 53
	answering = 10 * time.Second // more than resolvers wait
)

// nameQueries passes what arrives at a socket of the pod to the same address of the host.
func (g *gate) nameQueries(ctx context.Context, in *net.UDPConn) error {
	for buf := make([]byte, maxDatagram); ; {
		n, from, err := in.ReadFromUDPAddrPort(buf)
		if err != nil {
			return err
		}
		query := append([]byte(nil), buf[:n]...)
		g.work.Go(func() {
			answer, err := g.resolve(ctx, in.LocalAddr().String(), query)
			if errors.Is(err, unix.ECONNREFUSED) {
				answer = failed(query) // else the rank would wait
			}
			if answer != nil {
				_, _ = in.WriteToUDPAddrPort(answer, from) // a rank that has ended
			}
		})
	}
}

func (g *gate) resolve(ctx context.Context, server string, query []byte) ([]byte, error) {
	c, err := g.dialer.DialContext(ctx, "udp4", server)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }() // the exchange is complete
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	if err := c.SetDeadline(time.Now().Add(answering)); err != nil {
		return nil, err
	}
	if _, err := c.Write(query); err != nil {
		return nil, err
	}
	buf := make([]byte, maxDatagram)
	n, err := c.Read(buf)
	if err != nil {
		return nil, err
	}
	return buf[:n], nil
}

// failed is the answer SERVFAIL to a query (RFC 1035, 4.1.1), nil if the input is not a query.
func failed(query []byte) []byte {
	const header, isAnswer, code, serverFailure = 12, 0x80, 0x0f, 2
	if len(query) < header {
		return nil
	}
	a := append([]byte(nil), query...)
	a[2] |= isAnswer
	a[3] = a[3]&^code | serverFailure
	return a
}

// nameStreams is nameQueries for TCP, which long answers need.
func (g *gate) nameStreams(ctx context.Context, in net.Listener) error {
	for {
		conn, err := accept(ctx, in)
		if err != nil {
			return err
		}
		g.work.Go(func() {
			host, err := g.dialer.DialContext(ctx, "tcp4", in.Addr().String())
			if err != nil {
				_ = conn.Close()
				return
			}
			join(ctx, conn.(*net.TCPConn), host.(*net.TCPConn)) //nolint:forcetypeassert // by the names of the networks
		})
	}
}
