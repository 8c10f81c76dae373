package socket

import (
	"errors"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// dialOutside connects the pod to a server that is not of the job.
func (s *podStage) dialOutside() (fd, server int) {
	l := s.socket()
	formattest.Must(s.t, unix.Bind(l, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 2}}), unix.Listen(l, 1))
	at, err := unix.Getsockname(l)
	fd = s.socket()
	formattest.Must(s.t, err, unix.Connect(fd, at))
	server = mustAccept(s.t, l)
	foreign(s.stage, server)
	s.close(l)
	return fd, server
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
			s := newPodStage(t)
			fd, end := s.dialOutside()
			s.write(end, "last words")
			s.arrives(fd, 10)
			if c.ended {
				must(t, unix.Shutdown(end, unix.SHUT_WR))
				waitState(t, s.stage, fd, stateCloseWait)
			}
			rec, err := s.capture()
			must(t, err)
			at, _ := kernel.AddrOf(s.sys.SockName(end))
			want := []job.Outside{{To: at}}
			if c.ended {
				want = nil
			}
			if !slices.Equal(rec.Outside, want) {
				t.Errorf("to be reset: %v, want %v", rec.Outside, want)
			}

			s.expect(fd, "last words")
			s.write(fd, "more")
			s.expect(end, "more")

			if c.fresh {
				s.anew(rec)
			} else {
				must(t, s.back(rec, 3))
				if _, err := receive(end, make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
					t.Errorf("the server is told %v", err)
				}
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

// A server's reset stays an error in a pod, behind its unread bytes.
func TestResetFromOutside(t *testing.T) {
	s := newPodStage(t)
	fd, end := s.dialOutside()
	s.write(end, "a part")
	s.arrives(fd, 6)
	must(t, s.sys.Disconnect(end))
	waitState(t, s.stage, fd, stateClose)
	rec, err := s.capture()
	must(t, err)
	s.anew(rec)
	s.expect(fd, "a part")
	if _, err := receive(fd, make([]byte, 10)); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("read: %v, want a reset", err)
	}
}
