package liveness

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

type testPod struct {
	*Set
	stopped atomic.Bool
	stops   atomic.Int32
}

type testJob struct {
	t        *testing.T
	book     []job.PodAddress
	pods     []*testPod
	meetings sync.Map
}

func startJob(t *testing.T, n int, hold time.Duration) *testJob {
	j := &testJob{t: t}
	for i := range job.PodIndex(n) {
		j.book = append(j.book, job.PodAddress{Pod: i, MAC: fmt.Sprint("build ", i), IP: netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}), Host: netip.MustParseAddr("127.0.0.1")})
	}
	for _, self := range j.book {
		p := &testPod{}
		p.Set = New(Config{
			Pod: self.Pod, Log: zerolog.Nop(), Stop: func() { p.stopped.Store(true); p.stops.Add(1) }, Continue: func() { p.stopped.Store(false) },
			Join: func(ctx context.Context, to netip.Addr, _ string) (int, error) { return j.join(ctx, self.IP, to) },
		})
		p.holdLimit = hold
		t.Cleanup(p.Close)
		p.Follow(j.book)
		j.pods = append(j.pods, p)
	}
	j.awaitAll(j.pods, "connected", func(p *testPod) bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, l := range p.lines {
			if !l.target.IsValid() {
				return false
			}
		}
		return true
	})
	return j
}

func (j *testJob) join(ctx context.Context, from, to netip.Addr) (int, error) {
	if to.Less(from) {
		select {
		case fd := <-j.findMeeting(to, from):
			return fd, nil
		case <-ctx.Done():
			return -1, ctx.Err()
		}
	}
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		j.findMeeting(from, to) <- ends[1]
	}
	return ends[0], err
}

func (j *testJob) findMeeting(low, high netip.Addr) chan int {
	meeting, _ := j.meetings.LoadOrStore([2]netip.Addr{low, high}, make(chan int, 1))
	return meeting.(chan int) //nolint:forcetypeassert // the map has nothing else
}

func (j *testJob) awaitAll(pods []*testPod, what string, is func(*testPod) bool) {
	j.t.Helper()
	for begin := time.Now(); slices.ContainsFunc(pods, func(p *testPod) bool { return !is(p) }); time.Sleep(time.Millisecond) {
		if time.Since(begin) > time.Minute {
			j.t.Fatalf("not all pods are %s", what)
		}
	}
}

// kill closes the connections of a pod as the kernel would.
func (p *testPod) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.lines {
		if l.cancel(); l.conn != nil {
			_ = l.conn.Close()
		}
	}
}

// A loss stops every pod, also those that are no neighbours, until a recovery has replaced all lost pods.
func TestLossStopsAllPods(t *testing.T) {
	j := startJob(t, allUpTo+4, time.Hour)
	j.pods[0].kill()
	j.pods[1].Announce(t.Context())
	j.awaitAll(j.pods[2:], "told of both", func(p *testPod) bool { return p.stops.Load() == 2 })
	for lost := range job.PodIndex(2) {
		for _, p := range j.pods[2:] {
			p.Dismiss([]job.PodIndex{lost})
			if released := !p.stopped.Load(); released != (lost == 1) {
				t.Fatalf("after the replacement of pod %d, pod %d is released: %v", lost, p.cfg.Pod, released)
			}
		}
	}
}

func TestPlannedEndsStopNobody(t *testing.T) {
	j := startJob(t, 3, time.Hour)
	j.pods[0].Close()
	j.pods[1].Dismiss([]job.PodIndex{2})
	for _, p := range j.pods {
		for _, l := range p.lines {
			<-l.done
		}
		if p.stops.Load() != 0 {
			t.Errorf("pod %d was stopped", p.cfg.Pod)
		}
	}
}

func TestLossWithoutRecoveryExpires(t *testing.T) {
	j := startJob(t, 2, time.Millisecond)
	j.pods[0].kill()
	j.awaitAll(j.pods[1:], "continued", func(p *testPod) bool { return p.stops.Load() == 1 && !p.stopped.Load() })
}
