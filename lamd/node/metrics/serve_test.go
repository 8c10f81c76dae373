package metrics

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/lamd/lamdtest"
)

// taken returns a port of the loopback, and who has it.
func taken(t *testing.T) (net.Listener, netip.AddrPort) {
	t.Helper()
	ln, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return ln, netip.MustParseAddrPort(ln.Addr().String())
}

// TestServe: whoever reaches the address gets the metrics, and nothing else.
func TestServe(t *testing.T) {
	ln, at := taken(t)
	if err := ln.Close(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	ended := make(chan error, 1)
	go func() { ended <- of(t, "n1").Serve(ctx, at) }()
	get := func(path string) (status int, body string) {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+at.String()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		tr := &http.Transport{DisableKeepAlives: true}
		resp, err := tr.RoundTrip(r)
		if err != nil {
			return 0, err.Error()
		}
		defer func() { _ = resp.Body.Close() }()
		b, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Error(err)
		}
		return resp.StatusCode, string(b)
	}
	lamdtest.Eventually(t, "metrics over TCP", func() bool {
		status, body := get(Path)
		return status == http.StatusOK && strings.Contains(body, "\nlam_job_ranks{job_id=\"8\"} 1\n")
	})
	if status, body := get("/v1/jobs"); status != http.StatusNotFound {
		t.Errorf("%d %s", status, body)
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// TestConnections: strangers take few descriptors of the daemon, and whoever waits gets his turn.
func TestConnections(t *testing.T) {
	ln, at := taken(t)
	if err := ln.Close(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	ended := make(chan error, 1)
	go func() { ended <- of(t, "n1").Serve(ctx, at) }()
	defer func() {
		cancel()
		<-ended
	}()
	dial := func() (conn net.Conn) {
		lamdtest.Eventually(t, "a connection", func() (ok bool) {
			var err error
			conn, err = (&net.Dialer{}).DialContext(ctx, "tcp", at.String())
			return err == nil
		})
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	ask := func(conn net.Conn) {
		if _, err := io.WriteString(conn, "GET /nothing HTTP/1.1\r\nHost: n1\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
	}
	answer := func(conn net.Conn) {
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, resp.Body); err != nil {
			t.Error(err)
		}
		_ = resp.Body.Close()
	}
	held := make([]net.Conn, connectionsMax)
	for i := range held {
		held[i] = dial()
		ask(held[i])
		answer(held[i])
	}
	late := dial()
	ask(late)
	for range 100 { // in which a server without a bound would have come to the late one
		ask(held[0])
		answer(held[0])
	}
	if err := late.SetReadDeadline(time.Now().Add(time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	if n, err := late.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("one connection more than %d: %d bytes, %v", connectionsMax, n, err)
	}
	if err := errors.Join(late.SetReadDeadline(time.Time{}), held[1].Close()); err != nil {
		t.Fatal(err)
	}
	answer(late)
}

// words are what was logged.
type words struct{ ch chan string }

func (w words) Write(b []byte) (int, error) {
	w.ch <- string(b)
	return len(b), nil
}

// TestPortTaken: a port that somebody else has costs the metrics, and not the daemon.
func TestPortTaken(t *testing.T) {
	ln, at := taken(t)
	defer func() { _ = ln.Close() }()
	m, said := of(t, "n1"), words{make(chan string, 1)}
	m.cfg.Log = zerolog.New(said)
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	ended := make(chan error, 1)
	go func() { ended <- m.Serve(ctx, at) }()
	select {
	case line := <-said.ch:
		if !strings.Contains(line, "address already in use") {
			t.Error(line)
		}
	case err := <-ended:
		t.Fatalf("the daemon would have ended: %v", err)
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}
