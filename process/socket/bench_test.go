package socket

import (
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// benchPairs makes connections that hold size unread bytes each: what fits the
// receive queue there, the rest in the send queue.
func benchPairs(b *testing.B, pairs, size int) *podStage {
	s := newPodStage(b)
	for range pairs {
		l := s.listener()
		a, c := s.pair(l)
		s.close(l)
		must(b, unix.SetNonblock(a, true))
		for sent := 0; sent < size; {
			n, err := unix.SendmsgN(a, make([]byte, size-sent), nil, nil, unix.MSG_NOSIGNAL)
			if err != nil {
				b.Fatal(err)
			}
			sent += n
		}
		s.arrives(c, min(size, 1<<19))
	}
	return s
}

func sizes() []int { return []int{0, 64 << 10, 1 << 20} }

// perEnd reports the time of one end of a connection; an iteration is over
// 2*pairs ends.
func perEnd(b *testing.B, pairs int) {
	b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*2*pairs), "us/end")
	b.ReportMetric(0, "ns/op")
}

const benchConns = 3 // of a rank in a job of four

// BenchmarkScan is the inventory: duplicates, options, states.
func BenchmarkScan(b *testing.B) {
	s := benchPairs(b, benchConns, 0)
	for b.Loop() {
		set, err := s.hosted.Streams().Scan(b.Context(), s.procs())
		must(b, err)
		must(b, set.Close())
	}
	perEnd(b, benchConns)
}

// BenchmarkCapture is both capture phases.
func BenchmarkCapture(b *testing.B) {
	for _, size := range sizes() {
		b.Run(fmt.Sprintf("%dKB", size>>10), func(b *testing.B) {
			s := benchPairs(b, benchConns, size)
			set, err := s.hosted.Streams().Scan(b.Context(), s.procs())
			must(b, err)
			for b.Loop() {
				must(b, set.CaptureSend(b.Context()))
				must(b, set.CaptureRecv(b.Context()))
			}
			perEnd(b, benchConns)
			must(b, set.Close())
		})
	}
}

// BenchmarkRestore puts connections back in place, and releases them.
func BenchmarkRestore(b *testing.B) {
	for _, size := range sizes() {
		b.Run(fmt.Sprintf("%dKB", size>>10), func(b *testing.B) {
			s := benchPairs(b, benchConns, size)
			rec, err := s.capture()
			must(b, err)
			gen := uint64(os.Getpid())
			for b.Loop() {
				gen++
				must(b, s.back(rec, gen))
			}
			perEnd(b, benchConns)
		})
	}
}

// BenchmarkFullNode has many idle connections, as when all ranks talk to each other. It reports processor time and
// kernel calls on sockets for each end.
func BenchmarkFullNode(b *testing.B) {
	const pairs = 1024
	s := newPodStage(b)
	l := s.listener()
	for range pairs {
		s.pair(l)
	}
	var calls atomic.Int64
	s.hook = func(string, int) unix.Errno { calls.Add(1); return 0 }
	rec, err := s.capture()
	must(b, err)
	measure := func(name string, step func() error) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			calls.Store(0)
			begin := processorTime(b)
			for b.Loop() {
				must(b, step())
			}
			ends := float64(b.N * 2 * pairs)
			b.ReportMetric(float64((processorTime(b)-begin).Microseconds())/ends, "cpu-us/end")
			b.ReportMetric(float64(calls.Load())/ends, "calls/end")
		})
	}
	gen := uint64(0)
	measure("checkpoint", func() error {
		_, err := s.capture()
		return err
	})
	measure("rollback", func() error {
		gen++
		return s.back(rec, gen)
	})
	for fd := range s.open {
		must(b, s.sys.SetSockLinger(fd, true, 0))
		s.close(fd)
	}
	measure("restart", func() error {
		gen++
		r, err := s.hosted.Streams().Restore(b.Context(), rec, nil, gen)
		if err != nil {
			return err
		}
		return errors.Join(r.Release(b.Context()), r.Close())
	})
}

func processorTime(b *testing.B) time.Duration {
	var u unix.Rusage
	must(b, unix.Getrusage(unix.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
