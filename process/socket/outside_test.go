package socket

import (
	"errors"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// server is the other end of a connection, in another namespace. While it is away it is in
// no process: on its way through a unix socket.
type server struct {
	s   *stage
	way [2]int
}

// outsideOf connects the pod of a stage to a server. Only the pod itself is of the job.
func outsideOf(t *testing.T, h *hub, s *stage) (fd int, srv *server) {
	t.Helper()
	ns := h.pod(t, "10.9.0.2", "02:00:00:00:00:02")
	l, err := s.sys.Socket(int(ns.file.Fd()), unix.AF_INET)
	must(t, err)
	at := &unix.SockaddrInet4{Port: 7, Addr: [4]byte{10, 9, 0, 2}}
	must(t, s.sys.Bind(l, at))
	must(t, s.sys.Listen(l, 1))
	fd = s.socket()
	must(t, s.sys.Connect(fd, at))
	end, _, err := unix.Accept4(l, unix.SOCK_CLOEXEC)
	must(t, err)
	must(t, unix.Close(l))
	srv = &server{s: s}
	srv.way, err = kernel.New(nil).SocketPair(unix.SOCK_DGRAM)
	must(t, err)
	s.own(srv.way[0])
	s.own(srv.way[1])
	srv.leave(end)
	return fd, srv
}

func (v *server) leave(end int) {
	v.s.t.Helper()
	must(v.s.t, unix.Sendmsg(v.way[0], []byte{0}, unix.UnixRights(end), nil, 0))
	must(v.s.t, unix.Close(end))
}

// do has the server do something.
func (v *server) do(f func(end int)) {
	v.s.t.Helper()
	oob := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := unix.Recvmsg(v.way[1], make([]byte, 1), oob, unix.MSG_CMSG_CLOEXEC)
	must(v.s.t, err)
	m, err := unix.ParseSocketControlMessage(oob[:n])
	must(v.s.t, err)
	fds, err := unix.ParseUnixRights(&m[0])
	must(v.s.t, err)
	f(fds[0])
	v.leave(fds[0])
}

// A connection to the outside is not disturbed by a checkpoint. After a recovery the
// program finds it reset, or ended if it had been, and so does the server.
func TestOutside(t *testing.T) {
	for _, c := range []struct {
		name  string
		ended bool // the server has said its last word
		fresh bool
	}{{name: "in place"}, {name: "new", fresh: true}, {name: "ended, in place", ended: true}, {name: "ended, new", ended: true, fresh: true}} {
		t.Run(c.name, func(t *testing.T) {
			h := newHub(t)
			s := stageIn(t, h)
			st := s.streams(nil).Within(netip.MustParsePrefix("10.9.0.1/32"))
			fd, srv := outsideOf(t, h, s)
			srv.do(func(end int) { s.write(end, "last words") })
			s.arrives(fd, 10)
			if c.ended {
				srv.do(func(end int) { must(t, unix.Shutdown(end, unix.SHUT_WR)) })
				waitState(t, s, fd, stateCloseWait)
			}
			rec, err := s.capture(st)
			must(t, err)
			want := []job.Outside{{To: netip.MustParseAddrPort("10.9.0.2:7")}}
			if c.ended {
				want = nil
			}
			if !slices.Equal(rec.Outside, want) {
				t.Errorf("to be reset: %v, want %v", rec.Outside, want)
			}

			s.expect(fd, "last words")
			s.write(fd, "more")
			srv.do(func(end int) { s.expect(end, "more") })

			if c.fresh {
				fd, _, _ = s.anew(st, rec, fd)
			} else {
				must(t, s.back(st, rec, 3))
				srv.do(func(end int) {
					if _, err := receive(end, make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
						t.Errorf("the server is told %v", err)
					}
				})
			}
			ready, err := s.sys.Poll(fd, unix.POLLIN|unix.POLLRDHUP, 0)
			must(t, err)
			if ready&unix.POLLRDHUP == 0 || !c.ended && ready&unix.POLLHUP == 0 {
				t.Errorf("poll: %x", ready)
			}
			if c.ended {
				s.expect(fd, "last words")
			} else if _, err := receive(fd, make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
				t.Errorf("read: %v, want a reset", err)
			}
			s.expectEnd(fd)
			if _, err := unix.SendmsgN(fd, []byte("x"), nil, nil, unix.MSG_NOSIGNAL); !errors.Is(err, unix.EPIPE) {
				t.Errorf("write: %v", err)
			}
		})
	}
}

// A server that does not answer keeps no job from being checkpointed; a rank that does
// not answer yet does.
func TestConnectingToOutside(t *testing.T) {
	h := newHub(t)
	s := stageIn(t, h)
	silent := h.pod(t, "10.9.0.2", "02:00:00:00:00:02")
	s.ns.neighbour(t, silent.ip, "02:00:00:00:00:03") // nobody's
	fd := s.socket()
	must(t, unix.SetNonblock(fd, true))
	if err := s.sys.Connect(fd, &unix.SockaddrInet4{Port: 7, Addr: [4]byte{10, 9, 0, 2}}); !errors.Is(err, unix.EINPROGRESS) {
		t.Fatal(err)
	}
	var refusal *Refusal
	if _, err := s.capture(s.streams(nil).Within(netip.MustParsePrefix("10.9.0.0/24"))); !errors.As(err, &refusal) {
		t.Errorf("connecting to a rank: %v", err)
	}
	st := s.streams(nil).Within(netip.MustParsePrefix("10.9.0.1/32"))
	rec, err := s.capture(st)
	must(t, err)
	must(t, s.back(st, rec, 3))
	waitState(t, s, fd, stateClose)
	s.listener()
	if err := s.sys.Connect(fd, s.addr(s.port)); err != nil && !errors.Is(err, unix.EINPROGRESS) {
		t.Errorf("the socket cannot be used again: %v", err)
	}
	waitState(t, s, fd, stateEstablished)
}
