package hostnet

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/test/formattest"
)

// A server on the loopback is no service of the first host.
func TestLoopbackServerStaysLocal(t *testing.T) {
	p, port := newTestPod(t, 1), otherProgram(t)
	p.want(0, netcall.Connect, p.socket(unix.SOCK_STREAM), netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port))
	if got := p.reply(question{To: netip.AddrPortFrom(p.self, port)}); got.At.IsValid() {
		t.Errorf("the pod's address leads to %v", got.At)
	}
}

// The job gets the port of a service that it has not used.
func TestUnusedServiceGivesWay(t *testing.T) {
	p, port := newTestPod(t, 1), otherProgram(t)
	p.AddServices([]uint16{port})
	p.want(0, netcall.Bind, p.socket(unix.SOCK_STREAM), netip.AddrPortFrom(p.self, port))
}

// With SO_REUSEADDR the kernel lets two jobs bind one port, but only the first listen.
func TestTwinsBindBeforeTheyListen(t *testing.T) {
	twins := map[*testPod]int{newTestPod(t, 1): 0, newTestPod(t, 1): 0}
	for p := range twins {
		twins[p] = p.socket(unix.SOCK_STREAM)
		formattest.Must(t, unix.SetsockoptInt(twins[p], unix.SOL_SOCKET, unix.SO_REUSEADDR, 1))
		p.want(0, netcall.Bind, twins[p], netip.AddrPortFrom(p.self, 17000))
	}
	for p, fd := range twins {
		p.want(0, netcall.Listen, fd, netip.AddrPort{})
	}
}
