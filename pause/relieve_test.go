package pause

import (
	"bytes"
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// scarce returns the pod of a job, and the memory that it finds available: 1 GB at first.
func scarce(t *testing.T, b Backing, p ...*program) (*Pod, *image.JobDir, *atomic.Int64) {
	t.Helper()
	pod, dir := newPodBacked(t, nil, b, p...)
	pod.cfg.Lingered = func(context.Context, time.Duration) error { return nil }
	left := &atomic.Int64{}
	left.Store(1 << 30)
	newPool(pod, nil, func(...int) int64 { return left.Load() })
	return pod, dir, left
}

// short lets a pod find no memory left for a moment.
func short(t *testing.T, pod *Pod, dir *image.JobDir, left *atomic.Int64) {
	t.Helper()
	defer left.Store(left.Swap(0))
	if _, err := pod.Relieve(dir, time.Minute); err != nil {
		t.Fatal(err)
	}
}

func mustCapture(t *testing.T, pod *Pod, e job.Epoch, backing string) {
	t.Helper()
	r, err := capture(testCtx(t), pod, e)
	if err != nil || !strings.HasPrefix(r.Backing, backing) {
		t.Fatalf("epoch %d: %+v, %v; want %s", e, r, err, backing)
	}
}

// TestGiveWay: a program grows while a Write hangs. The copy of that epoch once stayed, and the
// kernel killed the program.
func TestGiveWay(t *testing.T) {
	for _, b := range []Backing{BackingCopy, BackingFork} {
		t.Run(string(b), func(t *testing.T) {
			p := start(t, build(t, "big"), "48", "1")
			pod, dir, left := scarce(t, b, p)
			checkpoint(t, pod, dir, 1)
			mustCapture(t, pod, 2, string(b))
			snap := pod.tentative
			cure := hangWrites(pod)
			failed := make(chan error, 1)
			go func() {
				_, err := pod.Write(testCtx(t), 2, dir, image.Options{}, Extra{})
				failed <- err
			}()
			for !snap.used() {
				runtime.Gosched()
			}
			done := snap.use() // keeps the copy mapped, wherever the Write is
			short(t, pod, dir, left)
			n := 0
			err := snap.Procs[0].Pages.Each(testCtx(t), 1, func(_ uint64, data []byte) error {
				n += len(data) - bytes.Count(data, []byte{0})
				return nil
			})
			if forks := copies(t, p); err != nil || n > 0 || len(forks) > 0 || pod.Copies() != 0 {
				t.Errorf("%d bytes of the copy, the forks %v and buffers of %d bytes are left", n, forks, pod.Copies())
			}
			done()
			cure()
			wantGivenUp(t, pod, dir, 2, <-failed)
			rollbackCompared(t, pod, 1)
			mustCapture(t, pod, 3, "disk")
			keepEpoch(t, pod, dir, 3)
			rollbackCompared(t, pod, 3)
			mustCapture(t, pod, 4, string(b))
			keepEpoch(t, pod, dir, 4)
			rollbackCompared(t, pod, 4)
		})
	}
}

// wantGivenUp checks that a Write failed for lack of memory, fails again, and left nothing.
func wantGivenUp(t *testing.T, pod *Pod, dir *image.JobDir, e job.Epoch, first error) {
	t.Helper()
	_, second := pod.Write(testCtx(t), e, dir, image.Options{}, Extra{})
	for _, err := range []error{first, second} {
		var no *Refusal
		if !errors.As(err, &no) || !no.Retry || !strings.Contains(err.Error(), "needed the memory") {
			t.Errorf("write: %v", err)
		}
	}
	if r, err := dir.Open(e, 0); err == nil {
		t.Errorf("there is an image of the wiped copy: %v", r.Close())
	}
	if err := pod.Commit(testCtx(t), e); !errors.Is(err, ErrUnknownEpoch) {
		t.Errorf("commit: %v", err)
	}
	if err := pod.Abandon(testCtx(t), e); err != nil || pod.Copies() != 0 {
		t.Errorf("%v; %d bytes are kept", err, pod.Copies())
	}
}

// TestRelieveWritten: an epoch that waits for its replicas loses its copy, and nothing else.
func TestRelieveWritten(t *testing.T) {
	pod, dir, left := scarce(t, BackingCopy, start(t, build(t, "big"), "48", "1"))
	mustCapture(t, pod, 1, "copy")
	if _, err := pod.Write(testCtx(t), 1, dir, image.Options{}, Extra{}); err != nil {
		t.Fatal(err)
	}
	if short(t, pod, dir, left); pod.Copies() != 0 {
		t.Errorf("%d bytes are kept", pod.Copies())
	}
	keepEpoch(t, pod, dir, 1)
	rollbackCompared(t, pod, 1)
}

// hang has a pod's disk hang when an image is opened. opens counts the attempts; cure lets them go on.
func hang(t *testing.T, pod *Pod) (opens *atomic.Int32, cure func()) {
	opens, cured := &atomic.Int32{}, make(chan struct{})
	pod.open = func(dir *image.JobDir, e job.Epoch, i job.PodIndex) (*image.Reader, error) {
		opens.Add(1)
		<-cured
		return dir.Open(e, i)
	}
	cure = sync.OnceFunc(func() { close(cured) })
	t.Cleanup(cure)
	return opens, cure
}

// hangWrites has a pod's Writes hang before they read memory, until cure is called.
func hangWrites(pod *Pod) (cure func()) {
	cured := make(chan struct{})
	pod.create = func(dir *image.JobDir, id image.Identity, o image.Options) (*image.Writer, error) {
		<-cured
		return dir.Create(id, o)
	}
	return func() { close(cured) }
}

// begin runs f in the background, and returns a function that waits for its error.
func begin(t *testing.T, what string, f func() error) (wait func() error) {
	done := make(chan error, 1)
	go func() { done <- f() }()
	return func() error {
		t.Helper()
		await(t, what, func() bool { return len(done) > 0 })
		return <-done
	}
}

// TestStopWhileDiskHangs: a recovery once waited behind a Relieve or a Write that opened an image.
func TestStopWhileDiskHangs(t *testing.T) {
	for _, who := range []string{"relieve", "write"} {
		t.Run(who, func(t *testing.T) {
			pod, dir, left := scarce(t, BackingCopy, start(t, build(t, "big"), "8", "1"))
			checkpoint(t, pod, dir, 1)
			call := func() error { _, err := pod.Relieve(dir, time.Minute); return err }
			if who == "write" {
				pod.thrift.left = 1
				mustCapture(t, pod, 2, "disk")
				call = func() error { _, err := pod.Write(testCtx(t), 2, dir, image.Options{}, Extra{}); return err }
			}
			opens, cure := hang(t, pod)
			left.Store(0)
			called := begin(t, who, call)
			await(t, "the image is opened", func() bool { return opens.Load() > 0 })
			if err := begin(t, "stop", func() error { _, err := pod.Stop(testCtx(t)); return err })(); err != nil {
				t.Fatal(err)
			}
			cure()
			if err := called(); err != nil {
				t.Fatal(err)
			}
			rollbackCompared(t, pod, 1)
		})
	}
}

// TestRelieveWhileDiskHangs: the copy that needs no disk is freed at once, the other when the disk answers.
func TestRelieveWhileDiskHangs(t *testing.T) {
	pod, dir, left := scarce(t, BackingCopy, start(t, build(t, "big"), "8", "1"))
	checkpoint(t, pod, dir, 1)
	mustCapture(t, pod, 2, "copy")
	opens, cure := hang(t, pod)
	left.Store(0)
	for range 3 {
		err := begin(t, "relieve", func() error { _, err := pod.Relieve(dir, time.Millisecond); return err })()
		if !errors.Is(err, context.DeadlineExceeded) || pod.tentative != nil || pod.Copies() == 0 {
			t.Fatalf("%v; %d bytes are kept", err, pod.Copies())
		}
	}
	cure()
	if short(t, pod, dir, left); pod.Copies() != 0 || opens.Load() != 1 {
		t.Errorf("%d bytes are kept after %d attempts to open the image", pod.Copies(), opens.Load())
	}
	rollbackCompared(t, pod, 1)
}

// TestNoBrakeAfterWrite: an epoch that was written before Resume once got a brake, which nothing
// ended before the next commit.
func TestNoBrakeAfterWrite(t *testing.T) {
	pod, dir, _ := scarce(t, BackingCopy, start(t, build(t, "big"), "8", "1"))
	pod.thrift.left = 1
	ctx := testCtx(t)
	_, frozen := pod.Freeze(ctx, 1)
	_, sent := pod.CaptureSend(ctx, 1)
	_, received := pod.CaptureRecv(ctx, 1)
	_, written := pod.Write(ctx, 1, dir, image.Options{}, Extra{})
	_, resumed := pod.Resume(ctx, 1, nil)
	if err := errors.Join(frozen, sent, received, written, resumed); err != nil {
		t.Fatal(err)
	}
	if pod.tentative.brake != nil {
		t.Error("a brake waits for an image that is written")
	}
}

// TestLean: no copy is made that would be given up at once. A program that cannot be forked is copied
// all the same, and held instead: otherwise it would never be protected.
func TestLean(t *testing.T) {
	pod, dir, left := scarce(t, BackingAuto, start(t, build(t, "big"), "48", "1"))
	left.Store(140 << 20)
	mustCapture(t, pod, 1, "disk")
	keepEpoch(t, pod, dir, 1)

	pod, dir, left = scarce(t, BackingAuto, start(t, build(t, "reaper")))
	pod.thrift.left = 1
	pod.cfg.Lingered = func(context.Context, time.Duration) error {
		if pod.Copies() != 0 {
			t.Error("the program goes on before its copy is freed")
		}
		return nil
	}
	mustCapture(t, pod, 1, "copy")
	left.Store(0)
	if _, err := pod.Relieve(dir, time.Minute); err != nil {
		t.Fatal(err)
	}
	awaitLinger(t, pod, true)
	keepEpoch(t, pod, dir, 1)
	runsFree(t, pod.tree.PIDs()[0], "after the write")
}

// TestRoomForRollback: a program was larger at the epoch, and the memory that it has freed since is
// taken. Its rollback needs that of the copy.
func TestRoomForRollback(t *testing.T) {
	pod, dir, left := scarce(t, BackingCopy, start(t, build(t, "big"), "48", "0"))
	checkpoint(t, pod, dir, 1)
	left.Store(2*pod.Copies() + 8<<20)
	if _, err := pod.Stop(testCtx(t)); err != nil {
		t.Fatal(err)
	}
	if _, err := pod.Relieve(dir, time.Minute); err != nil || pod.Copies() == 0 {
		t.Fatalf("%v; the copy of a program that has kept its size takes %d bytes", err, pod.Copies())
	}
	for _, r := range pod.committed.Procs[0].Pages.Ranges() {
		if r.Len() > 32<<20 {
			f := pod.tree.List()[0].Frozen
			b := f.Batch(f.Leader())
			b.Call(unix.SYS_MADVISE, r.Start, r.Len(), unix.MADV_DONTNEED)
			if err := b.Run(testCtx(t)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if _, err := pod.Relieve(dir, time.Minute); err != nil || pod.Copies() != 0 {
		t.Errorf("%v; %d bytes are kept", err, pod.Copies())
	}
	rollbackCompared(t, pod, 1)
}

func TestThrift(t *testing.T) {
	var th thrift
	for e, want := range []int{1, 2, 4, 8, 16, 16} {
		lean := 0
		for th.gaveWay(job.Epoch(e + 1)); th.left > 0; th.committed() {
			lean++
		}
		if lean != want {
			t.Errorf("%d lean epochs after loss %d, want %d", lean, e+1, want)
		}
	}
}
