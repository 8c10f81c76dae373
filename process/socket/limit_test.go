package socket

import (
	"slices"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"
)

// TestMoreSocketsThanOurLimit: the ranks together have more sockets than we may open. Here the sockets of the
// stage are above our limit.
func TestMoreSocketsThanOurLimit(t *testing.T) {
	const limit, pairs = 128, 100
	s := newPodStage(t)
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

	rec, err := s.capture()
	must(t, err)
	for i := range pairs {
		s.write(from[i], "later")
		must(t, unix.SetsockoptInt(to[i], unix.IPPROTO_TCP, unix.TCP_KEEPCNT, 9))
	}
	must(t, s.back(rec, 1))
	for i, fd := range to {
		asAtEpoch(i, fd)
	}

	for fd := range s.open {
		must(t, s.sys.SetSockLinger(fd, true, 0))
		s.close(fd)
	}
	r, err := s.hosted.Streams().Restore(testCtx(t), rec, nil, 2)
	must(t, err)
	defer func() { must(t, r.Close()) }()
	must(t, r.Release(testCtx(t)))
	for i, fd := range to {
		slot := rec.Slots[slices.IndexFunc(rec.Slots, func(k Slot) bool { return k.FD == fd })]
		asAtEpoch(i, r.File(slot.Cookie).FD())
		must(t, r.live.files.Trim())
	}
}
