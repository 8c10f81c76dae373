package socket

import (
	"errors"
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// failing returns a hook that fails the n-th call, and whether it did.
func failing(n int) (kernel.Hook, *bool) {
	failed := false
	return func(op string, _ int) unix.Errno {
		if n--; n == 0 {
			failed = true
			return unix.EIO
		}
		return 0
	}, &failed
}

// TestCaptureFailures fails every kernel call of a capture in turn. The
// connection is unharmed each time.
func TestCaptureFailures(t *testing.T) {
	s := newPodStage(t)
	a, b := s.pair(s.listener())
	must(t, unix.SetsockoptInt(a, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1))
	s.write(a, "pending")
	s.arrives(b, 7)
	_, err := s.capture()
	must(t, err)
	errs, before := 0, openSockets(t)
	for n := 1; ; n++ {
		hook, failed := failing(n)
		s.hook = hook
		_, err := s.capture()
		s.hook = nil
		if err != nil {
			errs++
		}
		for fd, reuse := range map[int]int{a: 1, b: 1} {
			if v, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR); err != nil || v != reuse {
				t.Fatalf("call %d failed: SO_REUSEADDR %d, %v", n, v, err)
			}
		}
		if !*failed {
			must(t, err)
			break
		}
		s.write(a, "x")
		s.expect(b, "pending"+"x")
		s.write(a, "pending")
		s.arrives(b, 7)
	}
	if errs < 60 {
		t.Errorf("only %d calls failed", errs)
	}
	if fds := openSockets(t); fds > before {
		t.Errorf("%d sockets are open, %d should be", fds, before)
	}
}

// TestScanOfVanishedDescriptor: a frozen process loses a descriptor only by dying, which must fail the scan.
func TestScanOfVanishedDescriptor(t *testing.T) {
	s := newPodStage(t)
	s.own(math.MaxInt32)
	if _, err := s.capture(); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v, want that the descriptor does not exist", err)
	}
}

func openSockets(t testing.TB) (n int) {
	names, err := os.ReadDir("/proc/self/fd")
	must(t, err)
	for _, e := range names {
		if link, err := os.Readlink("/proc/self/fd/" + e.Name()); err == nil && strings.HasPrefix(link, "socket:") {
			n++
		}
	}
	return n
}

// TestRestoreFailures fails every kernel call of a recovery in turn. Trying
// again succeeds each time.
func TestRestoreFailures(t *testing.T) {
	s := newPodStage(t)
	l := s.listener()
	a, b := s.pair(l)
	s.write(a, "in flight ")
	s.arrives(b, 10)
	rec, err := s.capture()
	must(t, err)
	before := openSockets(t)
	for n := 1; ; n++ {
		hook, failed := failing(n)
		s.hook, s.patience = hook, 2*time.Second // the other end of a connection may wait for the one that has failed
		err := s.back(rec, uint64(2*n))
		s.hook, s.patience = nil, time.Minute
		if !*failed {
			must(t, err)
			break
		}
		must(t, s.back(rec, uint64(2*n+1)))
		s.write(a, "future")
		s.expect(b, "in flight future")
		s.write(b, "back")
		s.expect(a, "back")
	}
	if fds := openSockets(t); fds > before {
		t.Errorf("%d sockets are open, %d should be", fds, before)
	}
}
