// Package lamdtest has what tests of the daemon and of its parts share: other
// daemons that answer as told, directories, Patience.
package lamdtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Patience bounds every wait of these tests; a healthy run needs far less.
const Patience = 30 * time.Second

// Context ends when the test ends, or after Patience.
func Context(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	t.Cleanup(cancel)
	return ctx
}

// Log is the log of a test.
func Log(t *testing.T) zerolog.Logger {
	t.Helper()
	return zerolog.New(zerolog.NewTestWriter(t))
}

// Dir is a directory whose path leaves room for a socket's name.
func Dir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "lamd")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// Nodes are daemons' node APIs, each an httptest server.
type Nodes map[job.NodeID]http.Handler

// Peers returns a client of the node API that reaches these Nodes. A node whose handler is
// nil has an address at which nobody listens.
func Peers(t *testing.T, all Nodes) *nodeapi.Peers {
	t.Helper()
	addr := map[job.NodeID]netip.Addr{}
	real := map[string]string{} // addresses by the host in peers' URLs
	for id, h := range all {
		a := netip.AddrFrom4([4]byte{10, 77, 0, byte(len(addr) + 1)})
		addr[id] = a
		if h == nil {
			continue
		}
		srv := httptest.NewServer(h)
		t.Cleanup(srv.Close)
		real[string(id)] = srv.Listener.Addr().String()
	}
	p := nodeapi.NewPeers(addr, nil)
	tr, ok := p.Client.Transport.(*http.Transport)
	if !ok {
		t.Fatalf("transport of type %T", p.Client.Transport)
	}
	tr.DialContext = func(ctx context.Context, network, host string) (net.Conn, error) {
		node, _, err := net.SplitHostPort(host)
		to, ok := real[node]
		if !ok {
			return nil, &net.OpError{Op: "dial", Err: errors.Join(err, fmt.Errorf("nobody at %s", node))}
		}
		return (&net.Dialer{}).DialContext(ctx, network, to)
	}
	t.Cleanup(p.Close)
	return p
}

// Eventually waits until ok holds.
func Eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	ctx := Context(t)
	for !ok() {
		if ctx.Err() != nil {
			t.Fatalf("never: %s", what)
		}
		wait.Sleep(ctx, time.Millisecond)
	}
}

// JSON encodes v.
func JSON(t *testing.T, v any) []byte {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// Parse decodes raw into v.
func Parse(t *testing.T, raw []byte, v any) {
	t.Helper()
	if err := json.Unmarshal(raw, v); err != nil {
		t.Fatal(err)
	}
}

// Leader is a leader that the test sets.
type Leader struct{ id atomic.Value }

// Leading returns a leader; "" is none.
func Leading(id job.NodeID) *Leader {
	l := &Leader{}
	l.Name(id)
	return l
}

// Name makes another node the leader.
func (l *Leader) Name(id job.NodeID) { l.id.Store(id) }

// Who returns the leader, if there is one.
func (l *Leader) Who() (job.NodeID, bool) {
	id, ok := l.id.Load().(job.NodeID)
	return id, ok && id != ""
}
