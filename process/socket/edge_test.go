package socket

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/process/socket/sockopt"
)

func TestRestoreTwiceAndBytesBothWays(t *testing.T) {
	s := newPodStage(t)
	a, b := s.pair(s.listener())
	s.write(a, "hello ")
	s.write(b, "salute ")
	s.arrives(b, 6)
	s.arrives(a, 7)
	rec, err := s.capture()
	must(t, err)
	s.write(a, "lost future")
	s.expect(b, "hello lost")
	// A recovery that is never released, then one that is.
	ctx := testCtx(t)
	live, err := s.hosted.Streams().Scan(ctx, s.procs())
	must(t, err)
	r, err := s.hosted.Streams().Restore(ctx, rec, live, 1)
	must(t, err)
	must(t, r.Close())
	for gen := range uint64(3) {
		must(t, s.back(rec, 2+gen))
		s.write(a, "world")
		s.write(b, "all")
		s.expect(b, "hello world")
		s.expect(a, "salute all")
	}
	again, err := s.capture() // nothing of the recovery shows
	must(t, err)
	for i := range again.Ends {
		x, y := again.Ends[i].TCP, rec.Ends[i].TCP
		if d := cmp.Diff(y.Options, x.Options, ignoreBuffers()); d != "" {
			t.Errorf("options of %s: %s", x.Local, d)
		}
	}
}

// ignoreBuffers leaves out what the kernel tunes by itself.
func ignoreBuffers() cmp.Option {
	return cmp.FilterPath(func(p cmp.Path) bool {
		if i, ok := p.Last().(cmp.MapIndex); ok {
			switch i.Key().String() {
			case sockopt.SndBuf, sockopt.RcvBuf, "quickack", "rcvtimeo_us":
				return true
			}
		}
		return false
	}, cmp.Ignore())
}

// TestNewSockets restores a record none of whose sockets lives.
func TestNewSockets(t *testing.T) {
	s := newPodStage(t)
	l := s.listener()
	a, b := s.pair(l)
	for fd, opts := range map[int][][3]int{
		a: {
			{unix.IPPROTO_TCP, unix.TCP_NODELAY, 1},
			{unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1},
			{unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, 33},
			{unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 4321},
			{unix.SOL_SOCKET, unix.SO_SNDBUF, 100000},
			{unix.IPPROTO_IP, unix.IP_TOS, 8},
		},
		b: {{unix.SOL_SOCKET, unix.SO_RCVBUF, 90000}, {unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1}, {unix.SOL_SOCKET, unix.SO_REUSEADDR, 0}},
		l: {{unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 3}},
	} {
		for _, o := range opts {
			must(t, unix.SetsockoptInt(fd, o[0], o[1], o[2]))
		}
	}
	must(t, unix.SetsockoptLinger(a, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1, Linger: 7}))
	must(t, unix.SetsockoptString(a, unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno"))
	must(t, unix.SetNonblock(a, true))
	s.write(a, strings.Repeat("x", 1000))
	s.arrives(b, 1000)
	rec, err := s.capture()
	must(t, err)
	s.anew(rec)
	s.write(a, "y")
	s.expect(b, strings.Repeat("x", 1000)+"y")
	s.write(b, "z")
	s.expect(a, "z")
	now, err := s.capture()
	must(t, err)
	for i, e := range rec.Ends {
		for _, n := range now.Ends {
			if n.TCP.Local != e.TCP.Local || n.TCP.Remote != e.TCP.Remote {
				continue
			}
			want := rec.Ends[i].TCP.Options
			if d := cmp.Diff(want, n.TCP.Options, ignoreBuffers()); d != "" {
				t.Errorf("options of %s-%s: %s", e.TCP.Local, e.TCP.Remote, d)
			}
			for bit, opt := range map[int]string{unix.SOCK_SNDBUF_LOCK: sockopt.SndBuf, unix.SOCK_RCVBUF_LOCK: sockopt.RcvBuf} {
				if want[sockopt.BufLock]&bit != 0 && want[opt] != n.TCP.Options[opt] {
					t.Errorf("%s of %s: %d, was %d", opt, e.TCP.Local, n.TCP.Options[opt], want[opt])
				}
			}
			if n.Flags != e.Flags || n.TCP.Backlog != e.TCP.Backlog || n.TCP.Congestion != e.TCP.Congestion {
				t.Errorf("%s: flags %x backlog %d %s, was %x %d %s", e.TCP.Local, n.Flags, n.TCP.Backlog, n.TCP.Congestion, e.Flags, e.TCP.Backlog, e.TCP.Congestion)
			}
		}
	}
	// The listener listens.
	s.write(s.dial(), "new")
	s.expect(s.accept(l), "new")
}

func TestEndedStreams(t *testing.T) {
	for name, fresh := range map[string]bool{"in place": false, "new": true} {
		t.Run(name, func(t *testing.T) {
			s := newPodStage(t)
			l := s.listener()
			again := func() {
				t.Helper()
				rec, err := s.capture()
				must(t, err)
				if fresh {
					s.anew(rec)
				} else {
					must(t, s.back(rec, 5))
				}
			}

			// One side ended its stream; the other has not read it, goes on.
			a, b := s.pair(l)
			s.write(a, "bye")
			must(t, unix.Shutdown(a, unix.SHUT_WR))
			waitState(t, s.stage, b, stateCloseWait)
			again()
			s.expect(b, "bye")
			s.expectEnd(b)
			s.write(b, "reply")
			s.expect(a, "reply")
			if _, err := unix.SendmsgN(a, []byte("x"), nil, nil, unix.MSG_NOSIGNAL); !errors.Is(err, unix.EPIPE) {
				t.Errorf("write after the end: %v", err)
			}
			s.close(a)
			s.close(b)

			// The other end was closed.
			a, b = s.pair(l)
			s.write(a, "last words")
			s.close(a)
			waitState(t, s.stage, b, stateCloseWait)
			again()
			s.expect(b, "last words")
			s.expectEnd(b)
			again() // an end that came back is captured like any other
			s.expectEnd(b)
			s.close(b)

			// Both ended, and something is unread.
			a, b = s.pair(l)
			s.write(b, "unread")
			s.arrives(a, 6)
			must(t, unix.Shutdown(a, unix.SHUT_WR))
			must(t, unix.Shutdown(b, unix.SHUT_WR))
			waitState(t, s.stage, a, stateClose)
			again()
			s.expect(a, "unread")
			s.expectEnd(a)
			s.expectEnd(b)
			if _, err := unix.SendmsgN(a, []byte("x"), nil, nil, unix.MSG_NOSIGNAL); !errors.Is(err, unix.EPIPE) {
				t.Errorf("write after both ends: %v", err)
			}
		})
	}
}

func waitState(t testing.TB, s *stage, fd int, want uint8) {
	t.Helper()
	for limit := time.Now().Add(5 * time.Second); ; time.Sleep(time.Millisecond) {
		info, err := s.sys.TCPInfo(fd)
		must(t, err)
		if info.State == want {
			return
		}
		if time.Now().After(limit) {
			t.Fatalf("state %d, want %d", info.State, want)
		}
	}
}

// TestReset puts a connection back that the network has killed, and drops a queue of
// connections that nobody accepted.
func TestReset(t *testing.T) {
	s := newPodStage(t)
	l := s.listener()
	a, b := s.pair(l)
	s.write(a, "one ")
	s.arrives(b, 4)
	rec, err := s.capture()
	must(t, err)

	// b is reset; a new connection waits to be accepted.
	must(t, unix.SetsockoptLinger(a, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}))
	s.write(a, "never")
	must(t, s.sys.Disconnect(a)) // sends a reset
	waitState(t, s.stage, b, stateClose)
	s.dial()
	must(t, s.back(rec, 1))
	if _, ok, err := s.sys.Accept(l); ok || err != nil {
		t.Errorf("the accept queue is not empty: %v, %v", ok, err)
	}
	s.write(a, "two")
	s.expect(b, "one two")
}

// urgent waits until an urgent byte is there.
func (s *stage) urgent(fd int) {
	s.t.Helper()
	ready, err := s.sys.Poll(fd, unix.POLLPRI, 5000)
	must(s.t, err)
	if ready&unix.POLLPRI == 0 {
		s.t.Fatal("no urgent byte")
	}
}

func TestObstacles(t *testing.T) {
	s := newPodStage(t)
	l := s.listener()
	a, b := s.pair(l)
	expect := func(text string, retry bool) {
		t.Helper()
		_, err := s.capture()
		var r *Refusal
		if !errors.As(err, &r) || !strings.Contains(err.Error(), text) || r.Retry() != retry {
			t.Errorf("got %v, want a refusal with %q, retry %v", err, text, retry)
		}
	}
	must(t, unix.Sendto(a, []byte("!"), unix.MSG_OOB, nil))
	s.urgent(b)
	expect("urgent data", true)
	_, _, err := unix.Recvfrom(b, make([]byte, 1), unix.MSG_OOB)
	must(t, err)
	if _, err := s.capture(); err != nil {
		t.Errorf("after the urgent byte was read: %v", err)
	}
	must(t, unix.SetsockoptInt(a, unix.SOL_SOCKET, unix.SO_PEEK_OFF, 0))
	expect("peek offset", false)
	must(t, unix.SetsockoptInt(a, unix.SOL_SOCKET, unix.SO_PEEK_OFF, -1))
	if err := unix.SetsockoptString(a, unix.IPPROTO_TCP, unix.TCP_ULP, "tls"); err == nil {
		expect("protocol layer tls", false)
	}
}

func mustAccept(t testing.TB, l int) int {
	t.Helper()
	fd, _, err := unix.Accept(l)
	must(t, err)
	return fd
}

// TestSmallBuffers restores more bytes than fit the buffers that the program
// asked for meanwhile.
func TestSmallBuffers(t *testing.T) {
	s := newPodStage(t)
	l := s.listener()
	a, b := s.pair(l)
	must(t, unix.SetNonblock(a, true))
	data := bytes.Repeat([]byte("0123456789abcdef"), 1<<14)
	sent := 0
	for quiet := 0; quiet < 20 && sent < len(data); {
		n, _ := unix.SendmsgN(a, data[sent:], nil, nil, unix.MSG_NOSIGNAL)
		if n <= 0 {
			quiet++
			time.Sleep(time.Millisecond)
			continue
		}
		sent += n
	}
	for _, fd := range []int{a, b} { // smaller than what is in flight
		must(t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 40000))
		must(t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 80000))
	}
	rec, err := s.capture()
	must(t, err)
	s.anew(rec)
	if rec.Bytes() != int64(sent) {
		t.Fatalf("%d bytes captured of %d", rec.Bytes(), sent)
	}
	s.expect(b, string(data[:sent]))
	t.Logf("%d bytes", sent)
}
