package socket

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// stage is a machine whose sockets are this process's own: quick to bring into
// rare states.
type stage struct {
	t    testing.TB
	ns   *netns
	sys  *kernel.Sys
	port int
	open map[int]bool // descriptors that we have to close
}

func newStage(t testing.TB) *stage {
	t.Helper()
	return stageIn(t, newHub(t))
}

func stageIn(t testing.TB, h *hub) *stage {
	return stageOn(t, h.pod(t, "10.9.0.1", "02:00:00:00:00:01"))
}

func stageOn(t testing.TB, ns *netns) *stage {
	s := &stage{t: t, ns: ns, sys: kernel.New(nil), port: 5000, open: map[int]bool{}}
	t.Cleanup(func() {
		for fd := range s.open {
			_ = unix.Close(fd)
		}
	})
	return s
}

// own makes a descriptor ours to close.
func (s *stage) own(fd int) int {
	s.open[fd] = true
	return fd
}

func (s *stage) close(fd int) {
	s.t.Helper()
	delete(s.open, fd)
	must(s.t, unix.Close(fd))
}

func (s *stage) socket() int {
	s.t.Helper()
	fd, err := s.sys.Socket(int(s.ns.file.Fd()), unix.AF_INET)
	must(s.t, err)
	return s.own(fd)
}

func (s *stage) addr(port int) unix.Sockaddr {
	return &unix.SockaddrInet4{Port: port, Addr: [4]byte{10, 9, 0, 1}}
}

func (s *stage) listener() int {
	s.t.Helper()
	fd := s.socket()
	s.port++
	must(s.t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1))
	must(s.t, s.sys.Bind(fd, s.addr(s.port)))
	must(s.t, s.sys.Listen(fd, 9))
	return fd
}

// pair makes a connection; a connected, b was accepted from l.
func (s *stage) pair(l int) (a, b int) {
	s.t.Helper()
	a = s.socket()
	must(s.t, s.sys.Connect(a, s.addr(s.port)))
	b, _, err := unix.Accept4(l, unix.SOCK_CLOEXEC)
	must(s.t, err)
	return a, s.own(b)
}

func (s *stage) procs() []Process { return []Process{{PID: os.Getpid(), Rank: 0}} }

// listFDs lists only the descriptors of the stage. This process is not frozen, so others come and go during a scan.
func (s *stage) listFDs(int) ([]int, error) { return slices.Sorted(maps.Keys(s.open)), nil }

func (s *stage) write(fd int, text string) {
	s.t.Helper()
	n, err := unix.SendmsgN(fd, []byte(text), nil, nil, unix.MSG_NOSIGNAL)
	if err != nil || n != len(text) {
		s.t.Fatalf("write: %d, %v", n, err)
	}
}

// receive reads from a socket for at most 5 s. The runtime's own signals end such
// a call early.
func receive(fd int, buf []byte) (n int, err error) {
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 5}); err != nil {
		return 0, err
	}
	for {
		if n, _, err = unix.Recvfrom(fd, buf, 0); err != unix.EINTR { //nolint:errorlint // an errno
			return n, err
		}
	}
}

// expect reads exactly text.
func (s *stage) expect(fd int, text string) {
	s.t.Helper()
	got := make([]byte, 0, len(text))
	for len(got) < len(text) {
		buf := make([]byte, len(text)-len(got))
		n, err := receive(fd, buf)
		if err != nil || n == 0 {
			s.t.Fatalf("read %q then %d, %v; want %q", got, n, err, text)
		}
		got = append(got, buf[:n]...)
	}
	if string(got) != text {
		s.t.Fatalf("read %q, want %q", got, text)
	}
}

// expectEnd reads the end of the stream.
func (s *stage) expectEnd(fd int) {
	s.t.Helper()
	if n, err := receive(fd, make([]byte, 10)); n != 0 || err != nil {
		s.t.Fatalf("read %d, %v; want the end", n, err)
	}
}

// arrives waits until n bytes wait to be read.
func (s *stage) arrives(fd, n int) {
	s.t.Helper()
	for limit := time.Now().Add(5 * time.Second); ; time.Sleep(100 * time.Microsecond) {
		have, err := s.sys.SockIoctl(fd, unix.SIOCINQ)
		must(s.t, err)
		if have >= n {
			return
		}
		if time.Now().After(limit) {
			s.t.Fatalf("%d of %d bytes arrive", have, n)
		}
	}
}

func testCtx(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		var r *Refusal
		if errors.As(err, &r) {
			for _, o := range r.Obstacles {
				t.Log(o)
			}
		}
		t.Fatal(err)
	}
}
