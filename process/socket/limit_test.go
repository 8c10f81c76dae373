package socket

import (
	"strconv"
	"testing"

	"golang.org/x/sys/unix"
)

// TestMoreSocketsThanOurLimit: the ranks together have more sockets than we may open. Here the sockets of the
// stage are above our limit.
func TestMoreSocketsThanOurLimit(t *testing.T) {
	const limit, pairs = 128, 100
	s := newStage(t)
	l := s.listener()
	above := func(fd int) int {
		high, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, limit)
		must(t, err)
		s.close(fd)
		return s.own(high)
	}
	var from, to []int
	for i := range pairs {
		a, b := s.pair(l)
		must(t, unix.SetsockoptInt(b, unix.IPPROTO_TCP, unix.TCP_KEEPCNT, 1+i%3))
		s.write(a, "epoch "+strconv.Itoa(i))
		from, to = append(from, above(a)), append(to, above(b))
	}
	var was unix.Rlimit
	must(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &was))
	must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: limit, Max: was.Max}))
	defer func() { must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &was)) }()
	asAtEpoch := func(i, fd int) {
		s.expect(fd, "epoch "+strconv.Itoa(i))
		if n, err := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPCNT); err != nil || n != 1+i%3 {
			t.Fatalf("connection %d: TCP_KEEPCNT %d, %v", i, n, err)
		}
	}

	st := s.streams(nil)
	rec, err := s.capture(st)
	must(t, err)
	for i := range pairs {
		s.write(from[i], "later")
		must(t, unix.SetsockoptInt(to[i], unix.IPPROTO_TCP, unix.TCP_KEEPCNT, 9))
	}
	must(t, s.back(st, rec, 1))
	cookies := make([]uint64, pairs)
	for i, fd := range to {
		asAtEpoch(i, fd)
		cookies[i], err = s.sys.SockCookie(fd)
		must(t, err)
	}

	for fd := range s.open {
		must(t, s.sys.SetSockLinger(fd, true, 0))
		s.close(fd)
	}
	r, err := st.Restore(testCtx(t), rec, nil, 2)
	must(t, err)
	defer func() { must(t, r.Close()) }()
	must(t, r.Release(testCtx(t)))
	for i, cookie := range cookies {
		asAtEpoch(i, r.File(cookie).FD())
		must(t, r.live.files.Trim())
	}
}
