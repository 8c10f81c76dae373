package socket

import (
	"crypto/rand"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/formattest"
)

// queuePod has what the tests of Queues need of either network.
type queuePod struct {
	*stage
	queues     *Queues
	streams    *Streams
	listen     func() int
	dial       func() int // the newest listener
	drop       func(fd int)
	checkpoint func() (*Record, error)
}

func inBothNetworks(t *testing.T, test func(*testing.T, *queuePod)) {
	t.Run("pod", func(t *testing.T) {
		s := newStage(t)
		p := &queuePod{stage: s, queues: &Queues{RequestAccepts: func() bool { return true }}, listen: s.listener, drop: s.close}
		p.streams = s.streams(nil).WithQueues(p.queues)
		p.checkpoint = func() (*Record, error) { return s.capture(p.streams) }
		p.dial = func() int {
			fd := s.socket()
			must(t, s.sys.Connect(fd, s.addr(s.port)))
			return fd
		}
		t.Cleanup(p.queues.discard)
		test(t, p)
	})
	t.Run("host", func(t *testing.T) {
		h := newHostedPod(t)
		p := &queuePod{stage: newStage(t), queues: &Queues{RequestAccepts: func() bool { return true }}}
		p.queues.FindCaller = func(from, to netip.AddrPort, found func(*Caller)) {
			if c, ok := h.Vouch(from, to); ok {
				found(&c)
			} else {
				found(nil)
			}
		}
		h.streams = h.streams.WithQueues(p.queues)
		var at netip.AddrPort
		p.listen = func() (fd int) { fd, at = h.listen(); return fd }
		p.streams, p.dial = h.streams, func() int { return h.dial(at) }
		p.checkpoint = func() (*Record, error) { return h.checkpoint(rand.Text()) }
		p.drop = func(fd int) { must(t, unix.Dup3(2, fd, unix.O_CLOEXEC)) } // the number is closed later
		t.Cleanup(p.queues.discard)
		test(t, p)
	})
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
	inBothNetworks(t, func(t *testing.T, p *queuePod) {
		listener := p.listen()
		open, closed := p.dial(), p.dial()
		p.write(open, "first")
		p.write(closed, "second")
		p.drop(closed)
		_, err := p.checkpoint()
		must(t, err)
		p.write(p.dial(), "third")
		rec, err := p.checkpoint()
		must(t, err)
		cookie, _ := p.sys.SockCookie(open)
		at := slices.IndexFunc(rec.Ends, func(e End) bool { return e.TCP.Cookie == cookie })
		for gen := uint64(1); gen <= 3; gen++ {
			first, second, third := p.accept(listener), p.accept(listener), p.accept(listener)
			p.wantReadable(listener, false)
			p.expect(first, "first")
			p.expect(second, "second")
			p.expectEnd(second)
			p.expect(third, "third")
			p.write(first, "reply")
			p.expect(open, "reply")

			live, err := p.streams.ScanForRestore(t.Context(), p.procs())
			must(t, err)
			back, err := p.streams.Restore(t.Context(), rec, live, gen)
			must(t, err)
			must(t, back.Release(t.Context()))
			must(t, unix.Dup3(back.File(rec.Ends[at].TCP.Cookie).FD(), open, unix.O_CLOEXEC))
			rec = back.Record()
			must(t, back.Close())
		}
	})
}

func TestClosedListenerResetsItsQueue(t *testing.T) {
	inBothNetworks(t, func(t *testing.T, p *queuePod) {
		listener := p.listen()
		client := p.dial()
		_, err := p.checkpoint()
		must(t, err)
		p.drop(listener)
		if _, err := receive(client, make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("the client reads %v, want ECONNRESET", err)
		}
	})
}

// Of listeners that share a port, only the one with the connection is readable.
func TestQueueOfASharedPort(t *testing.T) {
	s := newStage(t)
	p := &queuePod{stage: s, queues: &Queues{RequestAccepts: func() bool { return true }}}
	streams, listeners := s.streams(nil).WithQueues(p.queues), make([]int, 4)
	for i := range listeners {
		l := s.socket()
		formattest.Must(t, unix.SetsockoptInt(l, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1), unix.SetsockoptInt(l, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 60),
			unix.Bind(l, &unix.SockaddrInet4{Port: s.port}), unix.Listen(l, 64))
		listeners[i] = l
	}
	for range 4 {
		client := s.socket()
		must(t, unix.Connect(client, s.addr(s.port)))
		s.write(client, "hello")
		chosen := slices.IndexFunc(listeners, func(l int) bool { ready, _ := s.sys.Poll(l, unix.POLLIN, 0); return ready != 0 })
		_, err := s.capture(streams)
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
	inBothNetworks(t, func(t *testing.T, p *queuePod) {
		listener := p.listen()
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
	})
}
