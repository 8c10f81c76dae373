package pause

import (
	"bytes"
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
	pod.cfg.Lingered = func(time.Duration) {}
	left := &atomic.Int64{}
	left.Store(1 << 30)
	newPool(pod, nil, func(...int) int64 { return left.Load() })
	return pod, dir, left
}

// short lets a pod find no memory left for a moment.
func short(pod *Pod, left *atomic.Int64) {
	defer left.Store(left.Swap(0))
	pod.Relieve()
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
			short(pod, left)
			n := 0
			err := snap.Procs[0].Pages.Each(testCtx(t), 1, func(_ uint64, data []byte) error {
				n += len(data) - bytes.Count(data, []byte{0})
				return nil
			})
			if forks := copies(t, p); (err != nil) != (b == BackingFork) || n > 0 || len(forks) > 0 || pod.Copies() != 0 {
				t.Errorf("%d bytes of the copy, the forks %v and buffers of %d bytes are left: %v", n, forks, pod.Copies(), err)
			}
			done()
			cure()
			wantGivenUp(t, pod, dir, 2, <-failed)
			rollbackCompared(t, pod, 1)
			mustCapture(t, pod, 3, "held")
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
		t.Errorf("%d bytes are kept", pod.Copies())
	}
}

// TestRelieveWritten: an epoch that waits for its replicas loses its copy, and nothing else.
func TestRelieveWritten(t *testing.T) {
	pod, dir, left := scarce(t, BackingCopy, start(t, build(t, "big"), "48", "1"))
	mustCapture(t, pod, 1, "copy")
	if _, err := pod.Write(testCtx(t), 1, dir, image.Options{}, Extra{}); err != nil {
		t.Fatal(err)
	}
	if short(pod, left); pod.Copies() != 0 {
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

// TestStopWhileDiskHangs: a recovery does not wait behind a Write that opens its image.
func TestStopWhileDiskHangs(t *testing.T) {
	pod, dir, _ := scarce(t, BackingCopy, start(t, build(t, "big"), "8", "1"))
	checkpoint(t, pod, dir, 1)
	mustCapture(t, pod, 2, "copy")
	opens, cure := hang(t, pod)
	written := begin(t, "write", func() error { _, err := pod.Write(testCtx(t), 2, dir, image.Options{}, Extra{}); return err })
	await(t, "the image is opened", func() bool { return opens.Load() > 0 })
	if err := begin(t, "stop", func() error { _, err := pod.Stop(testCtx(t)); return err })(); err != nil {
		t.Fatal(err)
	}
	cure()
	if err := written(); err != nil {
		t.Fatal(err)
	}
	rollbackCompared(t, pod, 1)
}

// TestRelieve wants the buffer given up when others need its memory, without a call to the disk, and the next
// rollback and checkpoint as right as before.
func TestRelieve(t *testing.T) {
	pod, dir, left := scarce(t, BackingAuto, start(t, build(t, "big"), "48", "1"))
	for e := job.Epoch(1); e <= 4; e++ {
		left.Store(1 << 30)
		checkpoint(t, pod, dir, e)
		before, want := pod.Copies(), int64(0)
		if left.Store(before / 5); e%2 == 1 {
			left.Store(2 * before)
			want = before
		}
		if pod.Relieve(); pod.Copies() != want || before < 48<<20 {
			t.Errorf("epoch %d: copies took %d bytes, and take %d", e, before, pod.Copies())
		}
		rollbackCompared(t, pod, e)
	}
}

// TestUnbufferedEpochStays: an epoch without a buffer is not given up, or a job that is short of memory would never
// be protected.
func TestUnbufferedEpochStays(t *testing.T) {
	p := start(t, build(t, "big"), "8", "1")
	pod, dir, left := scarce(t, BackingAuto, p)
	pod.thrift.left = 1
	mustCapture(t, pod, 1, "held")
	short(pod, left)
	keepEpoch(t, pod, dir, 1)
	runsFree(t, p.pid(), "after the write")
	rollbackCompared(t, pod, 1)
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
	if pod.Relieve(); pod.Copies() == 0 {
		t.Fatalf("the copy of a program that has kept its size takes %d bytes", pod.Copies())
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
	if pod.Relieve(); pod.Copies() != 0 {
		t.Errorf("%d bytes are kept", pod.Copies())
	}
	rollbackCompared(t, pod, 1)
}

func TestThrift(t *testing.T) {
	var th thrift
	for e, want := range []int{1, 2, 4, 8, 16, 16} {
		unbuffered := 0
		for th.gaveWay(job.Epoch(e + 1)); th.left > 0; th.committed() {
			unbuffered++
		}
		if unbuffered != want {
			t.Errorf("%d epochs without a buffer after loss %d, want %d", unbuffered, e+1, want)
		}
	}
}
