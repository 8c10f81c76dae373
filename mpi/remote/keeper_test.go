package remote

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// telling is a connection that tells when the exit status of a command has gone out.
type telling struct {
	net.Conn
	status chan struct{}
}

// Write implements io.Writer.
func (c telling) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if kind(b[0]) == frameExit {
		close(c.status)
	}
	return n, err
}

// The whole output of a command arrives, also when it left its input unread and the
// client reads late. A process that it left behind with that input holds up nobody.
func TestOutputOutlivesUnreadInput(t *testing.T) {
	client, conn := connected(t)
	status, answered := make(chan struct{}), make(chan struct{})
	k := &keeper{children: newChildren()} // reaps all children of this process from now on
	go func() {
		defer close(answered)
		k.answer(telling{conn, status}, func() {})
	}()
	const size = 300_000
	w := &frameWriter{to: client}
	if err := w.write(frameRun, fmt.Appendf(nil, "sleep 60 <&0 >/dev/null 2>&1 & echo $!; head -c %d /dev/zero", size)); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the first is more than a pipe holds
		if err := w.write(frameIn, make([]byte, 100_000)); err != nil {
			t.Fatal(err)
		}
	}
	<-status
	out, err := readOutput(client)
	left, zeros, _ := bytes.Cut(out, []byte("\n"))
	if pid, err := strconv.Atoi(string(left)); err == nil {
		defer func() { _ = unix.Kill(pid, unix.SIGKILL) }()
	}
	if err != nil || len(zeros) != size {
		t.Errorf("%d bytes of %d arrived (%v)", len(zeros), size, err)
	}
	_ = client.Close()
	select {
	case <-answered:
	case <-time.After(10 * time.Second):
		t.Error("the keeper waits for a client that is gone")
	}
}

// connected returns the two ends of a connection.
func connected(t *testing.T) (client, server net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	if client, err = net.Dial("tcp4", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	if server, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	return client, server
}

// readOutput returns the standard output that comes before the exit status.
func readOutput(conn net.Conn) (out []byte, err error) {
	for from := bufio.NewReader(conn); ; {
		what, b, err := readFrame(from)
		if err != nil || what == frameExit {
			return out, err
		}
		out = append(out, b...)
	}
}

// The bytes are those of released clients, and of later ones that name their version.
func TestVersions(t *testing.T) {
	const over, run = "q\x00\x00\x00\x00", "r\x00\x00\x00\x04true"
	for request, want := range map[string]string{
		over:                           "^dismissed$",
		"v\x00\x00\x00\x01\x01" + over: "^dismissed$",
		"v\x00\x00\x00\x01\x02" + run:  "(?s)^e.*protocol version 1, not 2\nx\x00\x00\x00\x01.$",
	} {
		client, conn := connected(t)
		go new(keeper).answer(conn, func() { fmt.Fprint(conn, "dismissed") })
		fmt.Fprint(client, request)
		if err := client.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(client); err != nil || !regexp.MustCompile(want).Match(got) {
			t.Errorf("%q: got %q, %v", request, got, err)
		}
	}
}
