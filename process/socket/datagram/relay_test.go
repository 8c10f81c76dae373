package datagram

import (
	"context"
	"errors"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/test/formattest"
)

func boundSocket(t *testing.T, r *Relay, at netip.AddrPort) int {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	formattest.Must(t, err, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1), r.Bind(fd, at))
	t.Cleanup(func() { _ = unix.Close(fd) })
	return fd
}

// A checkpoint waits for a datagram that is on its way, and a recovery drops it.
func TestDatagramOnItsWay(t *testing.T) {
	a, b := netip.MustParseAddrPort("192.0.2.1:7000"), netip.MustParseAddrPort("192.0.2.2:7000")
	here, there, line := New(nil, a.Addr()), New(nil, b.Addr()), make(chan *Batch)
	here.SetPods(netnames.Table{Self: a.Addr(), Pods: map[netip.Addr]netip.Addr{b.Addr(): b.Addr()}},
		func(_ context.Context, _ netip.Addr, batch *Batch) { line <- batch })
	sender, receiver := boundSocket(t, here, a), boundSocket(t, there, b)
	boundSocket(t, there, b) // it shares the port, but the connected one has precedence
	_, err := there.Connect(receiver, a)
	alias, _, routeErr := here.Route(sender, b)
	formattest.Must(t, err, routeErr)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	there.Restart(1)
	for generation, want := range []error{unix.EAGAIN, nil} {
		here.Restart(uint64(generation))
		formattest.Must(t, unix.Sendto(sender, []byte("x"), 0, kernel.Sockaddr(unix.AF_INET, alias)))
		if here.Flush(ended) == nil {
			t.Fatal("Flush does not wait for the other pod")
		}
		there.Receive(<-line)
		formattest.Must(t, here.Flush(t.Context()))
		if _, err := unix.Read(receiver, make([]byte, 1)); !errors.Is(err, want) {
			t.Errorf("a datagram of generation %d: %v, want %v", generation, err, want)
		}
	}
}
