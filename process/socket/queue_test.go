package socket

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/formattest"
)

// queuePod is a pod that keeps the queues of its listeners.
type queuePod struct {
	*podStage
	queues *Queues
}

func newQueuePod(t *testing.T) *queuePod {
	p := &queuePod{podStage: newPodStage(t), queues: &Queues{}}
	p.queues.FindCaller = func(from, to netip.AddrPort, found func(*Caller)) {
		if c, ok := p.hosted.Vouch(from, to); ok {
			found(&c)
		} else {
			found(nil)
		}
	}
	p.hosted.UseQueues(p.queues)
	t.Cleanup(p.queues.discard)
	return p
}

func (p *queuePod) wantReadable(listener int, want bool) {
	p.t.Helper()
	if ready, err := p.sys.Poll(listener, unix.POLLIN, 0); err != nil || (ready != 0) != want {
		p.t.Fatalf("the listener polls as %#x (%v), want readable: %v", ready, err, want)
	}
}

func (p *queuePod) accept(listener int) int {
	p.t.Helper()
	p.wantReadable(listener, true)
	next, err := p.queues.Peek(listener)
	must(p.t, err)
	got, err := p.queues.Take(listener, next, false)
	must(p.t, err)
	return p.own(got.FD)
}

// Queued connections are accepted in their order, with their bytes, after checkpoints and after each of two rollbacks.
func TestQueuedConnectionsComeBack(t *testing.T) {
	p := newQueuePod(t)
	listener := p.listener()
	open, closed := p.dial(), p.dial()
	p.write(open, "first")
	p.write(closed, "second")
	p.close(closed)
	_, err := p.capture()
	must(t, err)
	p.write(p.dial(), "third")
	rec, err := p.capture()
	must(t, err)
	for gen := uint64(1); gen <= 3; gen++ {
		first, second, third := p.accept(listener), p.accept(listener), p.accept(listener)
		p.wantReadable(listener, false)
		p.expect(first, "first")
		p.expect(second, "second")
		p.expectEnd(second)
		p.expect(third, "third")
		p.write(first, "reply")
		p.expect(open, "reply")
		must(t, p.back(rec, gen))
	}
}

func TestClosedListenerResetsItsQueue(t *testing.T) {
	p := newQueuePod(t)
	listener := p.listener()
	client := p.dial()
	_, err := p.capture()
	must(t, err)
	p.close(listener)
	if _, err := receive(client, make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("the client reads %v, want ECONNRESET", err)
	}
}

// Of listeners that share a port, only the one with the connection is readable.
func TestQueueOfASharedPort(t *testing.T) {
	p, listeners := newQueuePod(t), make([]int, 4)
	s := p.podStage
	for i := range listeners {
		l := s.socket()
		formattest.Must(t, unix.SetsockoptInt(l, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1), unix.SetsockoptInt(l, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 60),
			s.hosted.Bind(l, s.newest(), true), s.hosted.Listen(l, 64))
		listeners[i] = l
	}
	for range 4 {
		client := s.dial()
		s.write(client, "hello")
		chosen := slices.IndexFunc(listeners, func(l int) bool { ready, _ := s.sys.Poll(l, unix.POLLIN, 0); return ready != 0 })
		_, err := s.capture()
		must(t, err)
		s.expect(p.accept(listeners[chosen]), "hello")
		for _, l := range listeners {
			p.wantReadable(l, false)
		}
	}
}

// A tree's queue is as it was after two checkpoints, and comes back on another machine.
func TestTreeQueueComesBack(t *testing.T) {
	s := newStage(t)
	listener, long := s.listener(), strings.Repeat("0123456789", 50000)
	texts, clients := []string{"open", "closed", "", long, long}, []int{}
	for i, text := range texts {
		fd := s.socket()
		must(t, s.sys.Connect(fd, s.addr(s.port)))
		if s.write(fd, text); i%2 == 1 {
			s.close(fd)
		}
		clients = append(clients, fd)
	}
	must(t, unix.Shutdown(clients[4], unix.SHUT_WR))
	_, err := captureTree(s, false)
	must(t, err)
	rec, err := captureTree(s, false)
	must(t, err)
	back := restoreHere(t, rec, nil)
	for _, socket := range []func(int) int{
		func(fd int) int { return fd },
		func(fd int) int { cookie, _ := s.sys.SockCookie(fd); return back.File(cookie).FD() },
	} {
		for i, text := range texts {
			fd := s.own(mustAccept(t, socket(listener)))
			if s.expect(fd, text); i%2 == 1 || i == 4 {
				s.expectEnd(fd)
			}
			if i%2 == 0 {
				s.write(fd, "reply")
				s.expect(socket(clients[i]), "reply")
			}
		}
	}
}

// The clients in front of a placeholder stay in the kernel's queue, where they take no descriptors.
func TestClientsBeforeAPlaceholder(t *testing.T) {
	p := newQueuePod(t)
	listener := p.listener()
	for _, text := range "abcde" {
		p.write(p.dial(), string(text))
	}
	first, err := p.queues.Peek(listener)
	formattest.Must(t, err, p.queues.Leave(listener, first))
	for _, text := range "abcde" {
		if p.expect(p.accept(listener), string(text)); len(p.queues.byListener[first.listener]) > 1 {
			t.Errorf("%d connections are held", len(p.queues.byListener[first.listener]))
		}
	}
	p.wantReadable(listener, false)
}

// Where a firewall blocks a listener's port, a connection comes by way of the daemon, and is then like any other.
func TestHandoff(t *testing.T) {
	p := newQueuePod(t)
	listener := p.listener()
	daemon, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: loopback().AsSlice()})
	formattest.Must(t, err, unix.SetsockoptInt(listener, unix.IPPROTO_TCP, unix.TCP_KEEPCNT, 3))
	defer func() { _ = daemon.Close() }()
	callers, handed := make(chan Caller, 1), make(chan error)
	go func() {
		c, _ := daemon.AcceptTCP()
		_, _ = io.ReadFull(c, make([]byte, len("header")))
		f, _ := c.File()
		fd, _ := unix.Dup(int(f.Fd()))
		handed <- errors.Join(c.Close(), f.Close(), p.queues.Receive(fd, <-callers))
	}()
	client := p.socket()
	err = p.hosted.DialDaemon(client, p.newest(), daemon.Addr().(*net.TCPAddr).AddrPort(), false, func(c Caller) []byte {
		callers <- c
		return []byte("header")
	})
	if !errors.Is(err, unix.EINPROGRESS) {
		must(t, err)
	}
	must(t, <-handed)
	p.write(client, "hello")
	server := p.accept(listener)
	if n, err := unix.GetsockoptInt(server, unix.IPPROTO_TCP, unix.TCP_KEEPCNT); err != nil || n != 3 {
		t.Errorf("the listener's option is %d in the connection: %v", n, err)
	}
	p.write(server, "reply")
	rec, err := p.capture()
	must(t, err)
	for gen := range uint64(2) {
		p.expect(server, "hello")
		p.expect(client, "reply")
		must(t, p.back(rec, gen+1))
	}
}
