package socket

import (
	"errors"
	"net/netip"
	"os"
	"slices"
	"testing"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/socket/message"
)

// captureTree takes a checkpoint of the stage's sockets as those of a tree.
func captureTree(s *stage, resetting bool) (*Record, error) {
	st := NewTree(nil, zerolog.Nop())
	st.listFDs, st.resets = s.listFDs, resetting
	st.netns = int(s.ns.file.Fd())
	ctx := testCtx(s.t)
	set, err := st.Scan(ctx, s.procs())
	must(s.t, err)
	defer func() { must(s.t, set.Close()) }()
	if err := set.Refusal(); err != nil {
		return nil, err
	}
	must(s.t, errors.Join(set.CaptureSend(ctx), set.CaptureRecv(ctx)))
	return set.Record()
}

// restoreHere restores the record of a tree in the test's own network, which lacks the addresses of a stage.
func restoreHere(t *testing.T, rec *Record, hook kernel.Hook) *Restored {
	t.Helper()
	if os.Getenv(labEnv) != "" {
		must(t, setUp("lo"))
	}
	back, err := NewTree(kernel.New(hook), zerolog.Nop()).Restore(testCtx(t), rec, nil, 0)
	must(t, err)
	t.Cleanup(func() { must(t, back.Close()) })
	must(t, back.Release(testCtx(t)))
	return back
}

// foreign takes a socket of the stage out of the tree.
func foreign(s *stage, fd int) {
	delete(s.open, fd)
	s.t.Cleanup(func() { _ = unix.Close(fd) })
}

// Whoever has the other end, a tree's connection to the outside is refused, or comes back reset on another machine.
func TestTreeOutside(t *testing.T) {
	for name, connect := range map[string]func(*hub, *stage) (fd int, to string){
		"another machine": func(h *hub, s *stage) (int, string) {
			fd, _ := outsideOf(s.t.(*testing.T), h, s)
			return fd, "10.9.0.2:7"
		},
		"a server here": func(_ *hub, s *stage) (int, string) {
			l := s.listener()
			a, b := s.pair(l)
			foreign(s, l)
			foreign(s, b)
			return a, "10.9.0.1:5001"
		},
		"a server that has not accepted": func(_ *hub, s *stage) (int, string) {
			foreign(s, s.listener())
			fd := s.socket()
			must(s.t, s.sys.Connect(fd, s.addr(s.port)))
			return fd, "10.9.0.1:5001"
		},
		"a server that has closed before its last bytes": func(_ *hub, s *stage) (int, string) {
			l := s.listener()
			a, b := s.pair(l)
			for n := 1; n > 0; {
				var err error
				n, err = s.sys.Send(b, make([]byte, 1<<20))
				must(s.t, err)
			}
			foreign(s, l)
			s.close(b)
			return a, "10.9.0.1:5001"
		},
		"a client": func(_ *hub, s *stage) (int, string) {
			a, b := s.pair(s.listener())
			foreign(s, a)
			return b, "10.9.0.1:0"
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHub(t)
			s := stageIn(t, h)
			fd, to := connect(h, s)
			var refusal *Refusal
			if _, err := captureTree(s, false); !errors.As(err, &refusal) {
				t.Errorf("not refused: %v", err)
			}
			rec, err := captureTree(s, true)
			must(t, err)
			if want := []job.Outside{{To: netip.MustParseAddrPort(to)}}; !slices.Equal(rec.Outside, want) {
				t.Errorf("to be reset: %v, want %v", rec.Outside, want)
			}
			s.write(fd, "undisturbed")
			cookie, err := s.sys.SockCookie(fd)
			must(t, err)
			back := restoreHere(t, rec, nil)
			fd = back.File(cookie).FD()
			if _, err := receive(fd, make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
				t.Errorf("read: %v, want a reset", err)
			}
			if listens := name == "a client"; len(back.Notes) > 0 != listens {
				t.Errorf("notes: %q", back.Notes)
			}
		})
	}
}

// A server that does not answer is no obstacle, and the socket can be connected from another machine.
func TestTreeConnectingToOutside(t *testing.T) {
	h := newHub(t)
	s := stageIn(t, h)
	s.ns.neighbour(t, h.pod(t, "10.9.0.2", "02:00:00:00:00:02").ip, "02:00:00:00:00:03") // nobody's
	fd := s.socket()
	must(t, s.sys.StartConnect(fd, &unix.SockaddrInet4{Port: 7, Addr: [4]byte{10, 9, 0, 2}}))
	rec, err := captureTree(s, true)
	must(t, err)
	back := restoreHere(t, rec, nil)
	fd = back.File(rec.Ends[0].TCP.Cookie).FD()
	if at, err := kernel.AddrOf(s.sys.SockName(fd)); err != nil || at.String() != "0.0.0.0:0" {
		t.Errorf("the socket has address %v (%v)", at, err)
	}
}

// A restore waits for a port that a socket without SO_REUSEADDR holds, as one in TIME_WAIT does.
func TestTreeWaitsForPort(t *testing.T) {
	restoreHere(t, &Record{}, nil)
	sys := kernel.New(nil)
	holder, err := sys.Socket(-1, unix.AF_INET)
	must(t, err)
	must(t, sys.Bind(holder, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	at, err := kernel.AddrOf(sys.SockName(holder))
	must(t, err)
	binds := 0
	back := restoreHere(t, FromDescriptions([]image.Description{
		{TCP: &image.TCPEnd{Cookie: 1, Family: unix.AF_INET, State: stateListen, Local: at.String(), Backlog: 5}},
	}), func(op string, _ int) unix.Errno {
		if op == "bind" {
			if binds++; binds == 3 {
				must(t, sys.Close(holder))
			}
		}
		return 0
	})
	fd := back.File(1).FD()
	if now, err := kernel.AddrOf(sys.SockName(fd)); err != nil || now != at || binds < 3 {
		t.Errorf("after %d attempts the listener is at %v (%v), want %v", binds, now, err, at)
	}
}

// A UDP client that had an address of another machine gets one of this machine, and keeps its port.
func TestUDPClientOnAnotherMachine(t *testing.T) {
	s := newStage(t)
	want := image.Description{UDP: &image.UDPEnd{Family: unix.AF_INET, Local: "203.0.113.7:40000", Remote: "10.9.0.2:53"}}
	var at netip.AddrPort
	var differences []string
	s.ns.inside(t, func() error {
		x, err := message.NewUDP(s.sys, fdstore.New(nil), []image.Description{want})
		if err == nil {
			err = x.Make()
		}
		if err != nil {
			return err
		}
		fd := s.own(x.File(1).FD())
		if at, err = kernel.AddrOf(s.sys.SockName(fd)); err == nil {
			differences, err = message.Differences(s.sys, fd, &want)
		}
		return err
	})
	if at.String() != "10.9.0.1:40000" || len(differences) > 0 {
		t.Errorf("address %v, differences %q", at, differences)
	}
}

// server is the other end of a connection, in another namespace. While it is away it is in
// no process: on its way through a unix socket.
type server struct {
	s   *stage
	way [2]int
}

// outsideOf connects a stage to a server.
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
