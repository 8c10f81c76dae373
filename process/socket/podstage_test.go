package socket

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/test/formattest"
)

// podStage is a stage whose sockets are those of a pod. Its host is the lab's loopback.
type podStage struct {
	*stage
	hosted   *Hosted
	hook     kernel.Hook
	patience time.Duration // of a restore
}

func newPodStage(t testing.TB) *podStage {
	t.Helper()
	needLab(t)
	lab, err := os.Open("/proc/thread-self/ns/net")
	must(t, errors.Join(err, setUp("lo")))
	t.Cleanup(func() { _ = lab.Close() })
	s := &podStage{stage: stageOn(t, &netns{file: lab}), patience: time.Minute}
	s.hosted, err = NewHosted(PodConfig{
		Self: netip.MustParseAddr("10.9.0.1"), Processes: func() []int { return nil }, Guarded: func(int) bool { return false },
		Sys: kernel.New(func(op string, n int) unix.Errno {
			if s.hook == nil {
				return 0
			}
			return s.hook(op, n)
		}),
	})
	must(t, err)
	s.hosted.At(loopback())
	s.hosted.Streams().listFDs = s.listFDs
	return s
}

func (s *podStage) listener() int {
	s.t.Helper()
	fd := s.socket()
	s.port++
	formattest.Must(s.t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1), s.hosted.Bind(fd, s.newest(), true), s.hosted.Listen(fd, 9))
	return fd
}

func (s *podStage) newest() netip.AddrPort { return netip.AddrPortFrom(s.hosted.self, uint16(s.port)) }

// dial connects to the newest listener.
func (s *podStage) dial() int {
	s.t.Helper()
	fd := s.socket()
	s.connect(fd, s.newest())
	return fd
}

func (s *podStage) connect(fd int, to netip.AddrPort) {
	s.t.Helper()
	at, _ := s.hosted.Resolve(to)
	if !at.IsValid() {
		s.t.Fatalf("nothing listens at %v", to)
	}
	if err := s.hosted.Dial(fd, to, at, false); !errors.Is(err, unix.EINPROGRESS) {
		must(s.t, err)
	}
}

func (s *podStage) accept(listener int) int {
	s.t.Helper()
	return s.own(acceptFromJob(s.t, s.hosted, listener))
}

func (s *podStage) pair(listener int) (a, b int) { return s.dial(), s.accept(listener) }

// capture takes a checkpoint of all sockets of the stage.
func (s *podStage) capture() (*Record, error) {
	return checkpointPod(testCtx(s.t), s.hosted, rand.Text(), slices.Collect(maps.Keys(s.open)))
}

// back restores rec in place and releases it. rec then names the new sockets.
func (s *podStage) back(rec *Record, gen uint64) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), s.patience)
	defer cancel()
	live, err := s.hosted.Streams().ScanForRestore(ctx, s.procs())
	if err != nil {
		return err
	}
	r, err := s.hosted.Streams().Restore(ctx, rec, live, gen)
	if err != nil {
		return errors.Join(err, live.Close())
	}
	var limit unix.Rlimit
	must(s.t, unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	for _, slot := range rec.Slots {
		fd := r.File(slot.Cookie).FD()
		formattest.Must(s.t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: limit.Max, Max: limit.Max}), // a rank has a limit of its own
			unix.Dup3(fd, slot.FD, unix.O_CLOEXEC), unix.Setrlimit(unix.RLIMIT_NOFILE, &limit))
		must(s.t, live.files.Trim())
	}
	*rec = *r.Record()
	return errors.Join(r.Release(ctx), r.Close())
}

// anew closes the sockets of rec for good, as the loss of their process does, and restores them.
func (s *podStage) anew(rec *Record) {
	s.t.Helper()
	for _, slot := range rec.Slots {
		formattest.Must(s.t, unix.SetsockoptLinger(slot.FD, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}), unix.Dup3(2, slot.FD, unix.O_CLOEXEC))
	}
	must(s.t, s.back(rec, 77))
}
