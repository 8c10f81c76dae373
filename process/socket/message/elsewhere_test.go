package message

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
)

// A datagram socket is restored although its server is not on this machine, and then cannot send.
func TestDatagramServerIsGone(t *testing.T) {
	sys := kernel.New(nil)
	want := &image.UnixEnd{Type: unix.SOCK_DGRAM}
	want.Remote = []byte(t.TempDir() + "/log")
	store := fdstore.New(sys)
	defer func() { _ = store.Close() }()
	x := NewUnix(sys, store, "", []image.Description{{Unix: want}}, nil)
	if err := errors.Join(x.Make(), x.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := sys.Send(x.Socket(1).File.FD(), []byte("line")); !errors.Is(err, unix.ENOTCONN) {
		t.Errorf("send: %v", err)
	}
}
