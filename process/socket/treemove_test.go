package socket

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

// TestAnotherMachine: an image made on a machine with another address has a
// listener and a connection there. Both come back, and what was on its way.
func TestAnotherMachine(t *testing.T) {
	if os.Getenv(labEnv) != "" { // a namespace of its own has nothing to begin with
		if err := setUp("lo"); err != nil {
			t.Fatal(err)
		}
	}
	free, err := net.Listen("tcp", "127.0.113.7:0")
	if err != nil {
		t.Fatal(err)
	}
	port := free.Addr().(*net.TCPAddr).Port
	if err := free.Close(); err != nil {
		t.Fatal(err)
	}
	const old = "203.0.113.7" // of documentation: RFC 5737
	server, client := fmt.Sprintf("%s:%d", old, port), fmt.Sprintf("%s:%d", old, port-1)
	rec := FromDescriptions([]image.Description{
		{TCP: &image.TCPEnd{Cookie: 1, Family: unix.AF_INET, State: stateListen, Local: server, Backlog: 5}},
		{TCP: &image.TCPEnd{Cookie: 2, Family: unix.AF_INET, State: stateEstablished, Local: server, Remote: client, Recv: []byte("hello")}},
		{TCP: &image.TCPEnd{Cookie: 3, Family: unix.AF_INET, State: stateEstablished, Local: client, Remote: server}},
	})
	sys := kernel.New(nil)
	back, err := NewTree(sys, zerolog.Nop()).Restore(t.Context(), rec, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := back.Close(); err != nil {
			t.Error(err)
		}
	}()
	if err := back.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if len(back.Notes) != 1 || !strings.Contains(back.Notes[0], old) {
		t.Errorf("notes %q", back.Notes)
	}
	fd := back.File(2).FD()
	buf := make([]byte, 8)
	if n, ok, err := sys.Receive(fd, buf); err != nil || !ok || string(buf[:n]) != "hello" {
		t.Errorf("received %q (%v)", buf[:n], err)
	}
	fd = back.File(1).FD()
	sa, err := sys.SockName(fd)
	if err != nil {
		t.Fatal(err)
	}
	if at, err := kernel.AddrPort(sa); err != nil || at.String() != fmt.Sprintf("127.0.113.7:%d", port) {
		t.Errorf("the listener is at %v (%v)", at, err)
	}
}
