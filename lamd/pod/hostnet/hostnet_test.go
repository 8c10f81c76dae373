package hostnet

import (
	"context"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/podconn"
	"github.com/lampause/lampause/test/formattest"
)

// testPod plays pod-init for a pod on this host, whose only peer never answers.
type testPod struct {
	*Network
	t           *testing.T
	self, other netip.Addr
	client      *netcall.Client
	yields      atomic.Bool // callers have a signal pending
}

func newTestPod(t *testing.T, private uint16) *testPod {
	dir, err := os.MkdirTemp("", "hostnet") // t.TempDir is too long for a socket's path
	formattest.Must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	p := &testPod{t: t, self: netip.MustParseAddr("192.0.2.1"), other: netip.MustParseAddr("192.0.2.2")}
	links := netnames.Interfaces()
	if len(links) == 0 {
		t.Skip("this host has no address outside the loopback")
	}
	book := []job.PodAddress{
		{IP: p.self, MAC: "a", Host: links[0].Prefix.Addr()}, {Pod: 1, IP: p.other, MAC: "b", Host: netip.MustParseAddr("127.0.0.2")},
	}
	p.Network, err = New(Config{
		Self: book[0], Book: book, Peers: podconn.Config{Pod: dir, Lamd: dir}, Private: private, First: true,
		Processes: func() []int { return nil }, Warn: func(string) {},
	})
	formattest.Must(t, err)
	p.client, err = netcall.Dial(netcall.Line(p.calls.File.Fd()), time.Millisecond)
	formattest.Must(t, err, p.Connect())
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = p.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
		p.Move(book[:1])
	})
	return p
}

func (p *testPod) socket(kind int) int {
	fd, err := unix.Socket(unix.AF_INET, kind|unix.SOCK_CLOEXEC, 0)
	formattest.Must(p.t, err)
	p.t.Cleanup(func() { _ = unix.Close(fd) })
	return fd
}

func (p *testPod) begin(op netcall.Op, fd int, to netip.AddrPort) <-chan netcall.Reply {
	replied := make(chan netcall.Reply, 1)
	p.client.Call(netcall.Request{Op: op, Addr: to, Backlog: 8, Sure: true}, fd, netcall.Caller{
		MustYield: p.yields.Load,
		Done: func(reply netcall.Reply, accepted int) {
			_ = unix.Close(accepted)
			replied <- reply
		},
	})
	return replied
}

// want makes a call, and checks its errno.
func (p *testPod) want(errno unix.Errno, op netcall.Op, fd int, to netip.AddrPort) (reply netcall.Reply) {
	p.t.Helper()
	if reply = <-p.begin(op, fd, to); reply.Errno != errno {
		p.t.Fatalf("%s %v: %+v; want %v", op, to, reply, errno)
	}
	return reply
}

func otherProgram(t *testing.T) (port uint16) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp4", "127.0.0.1:0")
	formattest.Must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return netip.MustParseAddrPort(l.Addr().String()).Port()
}

// The job's own port is its own although another program has it, and only the job's connections are accepted.
func TestOnlyTheJobIsAccepted(t *testing.T) {
	port := otherProgram(t)
	p := newTestPod(t, port)
	at, none := netip.AddrPortFrom(p.self, port), netip.AddrPort{}
	listener, client := p.socket(unix.SOCK_STREAM), p.socket(unix.SOCK_STREAM)
	p.want(unix.ECONNREFUSED, netcall.Connect, client, netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port))
	p.want(0, netcall.Bind, listener, at)
	p.want(0, netcall.Listen, listener, none)
	p.want(unix.EADDRINUSE, netcall.Bind, p.socket(unix.SOCK_STREAM), at)
	p.want(unix.EAGAIN, netcall.Accept, listener, none)

	actual, err := unix.Getsockname(listener)
	formattest.Must(t, err, unix.Connect(p.socket(unix.SOCK_STREAM), actual))
	p.want(unix.ECONNABORTED, netcall.Accept, listener, none)

	p.want(0, netcall.Connect, client, at)
	from := p.want(0, netcall.Accept, listener, none).Addr
	if own, peer := p.want(0, netcall.SockName, client, none).Addr, p.want(0, netcall.PeerName, client, none).Addr; own != from || peer != at {
		t.Errorf("the client has %v-%v, and was accepted from %v at %v", own, peer, from, at)
	}
}

// A port at which the job may reach another program is not also the job's.
func TestServiceKeepsItsPort(t *testing.T) {
	at := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), otherProgram(t))
	p := newTestPod(t, 1)
	p.want(0, netcall.Connect, p.socket(unix.SOCK_STREAM), at)
	p.want(unix.EADDRINUSE, netcall.Bind, p.socket(unix.SOCK_STREAM), at)
}

// A connect to a pod that is away neither fails nor has an effect, and can be interrupted.
func TestConnectWaitsForItsPod(t *testing.T) {
	p := newTestPod(t, 1)
	fd := p.socket(unix.SOCK_STREAM)
	replied := p.begin(netcall.Connect, fd, netip.AddrPortFrom(p.other, 7000))
	if time.Sleep(10 * firstPause); len(replied) > 0 {
		t.Fatal("the call has ended")
	}
	p.yields.Store(true)
	reply := <-replied
	if info, _ := p.sys.TCPInfo(fd); reply.Errno != unix.ECANCELED || info.State != unix.BPF_TCP_CLOSE {
		t.Errorf("%+v, state %d", reply, info.State)
	}
}

// A pod that has moved reaches the services of its first host, until the job takes their ports.
func TestServicesStayOnTheFirstHost(t *testing.T) {
	p := newTestPod(t, 7001)
	free, err := new(net.ListenConfig).Listen(t.Context(), "tcp4", "127.0.0.1:0")
	formattest.Must(t, err, free.Close())
	at := netip.AddrPortFrom(p.self, netip.MustParseAddrPort(free.Addr().String()).Port())
	p.addServices([]uint16{at.Port(), 7001})
	if got := p.Services(); len(got) != 1 || p.reply(question{To: at}) != (answer{At: at, Outside: true}) {
		t.Errorf("services %v, answer %+v", got, p.reply(question{To: at}))
	}
	p.want(0, netcall.Bind, p.socket(unix.SOCK_STREAM), at)
	if got := p.reply(question{To: at}); got != (answer{}) {
		t.Errorf("a port of the job leads to %+v", got)
	}
}

func TestClientOnAnotherInterfaceIsRefused(t *testing.T) {
	links, err := net.Interfaces()
	formattest.Must(t, err)
	p := newTestPod(t, 0)
	listener, client, none := p.socket(unix.SOCK_STREAM), p.socket(unix.SOCK_STREAM), netip.AddrPort{}
	if len(links) < 2 || unix.BindToDevice(client, links[1].Name) != nil {
		t.Skip("no socket can be bound to a second interface")
	}
	p.want(0, netcall.Bind, listener, netip.AddrPortFrom(p.self, 0))
	p.want(0, netcall.Listen, listener, none)
	p.want(unix.EOPNOTSUPP, netcall.Connect, client, p.want(0, netcall.SockName, listener, none).Addr)
}
