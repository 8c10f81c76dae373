package fabric

import (
	"context"
	"crypto/rand"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/job"
)

func TestRequests(t *testing.T) {
	var incarnation atomic.Uint32
	name, warned := "@"+rand.Text(), make(chan string, 1)
	s, err := Listen(Config{
		Directory: func(_ context.Context, conn io.ReadWriteCloser) {
			_, _ = io.CopyN(conn, conn, int64(len("more\n")))
			conn.Close()
		},
		Name: name, Warn: func(text string) { warned <- text }, Incarnation: func() job.Incarnation { return job.Incarnation(incarnation.Add(1)) },
	})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(t.Context()) })
	t.Cleanup(running.Wait)
	send := func(text string) net.Conn {
		conn, err := new(net.Dialer).DialContext(t.Context(), "unix", name)
		if err == nil {
			t.Cleanup(func() { conn.Close() })
			_, err = io.WriteString(conn, text)
		}
		if err != nil {
			t.Fatal(err)
		}
		return conn
	}
	send("incar") // a frozen rank holds up nobody
	send("warn " + strings.Repeat("x", 2*longestLine))
	if text := <-warned; len(text) > longestLine || !strings.HasPrefix(text, "x") {
		t.Errorf("warning %q", text)
	}
	if got, err := io.ReadAll(send("directory\nmore\n")); err != nil || string(got) != "more\n" {
		t.Errorf("the directory got %q, %v", got, err)
	}
	for _, c := range [][2]string{{"what\n", ""}, {"incarnation\n", "1\n"}, {"incarnation\n", "2\n"}} {
		if got, err := io.ReadAll(send(c[0])); err != nil || string(got) != c[1] || s.Asked() != (c[1] != "") {
			t.Errorf("%q: %q, %v, asked: %t", c[0], got, err, s.Asked())
		}
	}
}
