package pause

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

const mb = 1 << 20

// pass has testdata/c/passes.c change its memory once.
func pass(t *testing.T, p *program) {
	t.Helper()
	if err := unix.Kill(p.pid(), unix.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	if _, err := p.out.ReadString('\n'); err != nil {
		t.Fatal(err)
	}
}

// withBudget returns the pod of a job whose buffer may take so many bytes.
func withBudget(t *testing.T, bytes int64, p ...*program) (*Pod, *image.JobDir) {
	t.Helper()
	pod, dir, _ := scarce(t, BackingAuto, p...)
	pod.cfg.Budget = bytes
	newPool(pod, nil, nil)
	return pod, dir
}

// TestOneBuffer: there is never more than one copy. A rollback while the buffer
// holds the next epoch reads the image, and one after a commit does not.
func TestOneBuffer(t *testing.T) {
	p := start(t, build(t, "passes"), "32", "32")
	pod, dir := newPod(t, nil, p)
	for e := job.Epoch(1); e <= 6; e++ {
		pass(t, p)
		mustCapture(t, pod, e, "copy")
		if n := pod.Copies(); n < 32*mb || n > 36*mb {
			t.Fatalf("epoch %d: copies take %d bytes", e, n)
		}
		if e%3 != 0 {
			keepEpoch(t, pod, dir, e)
		}
		pass(t, p)
		before := readBytes(t)
		rollbackCompared(t, pod, pod.State().Committed)
		if fromImage := readBytes(t)-before > 64*mb; fromImage != (e%3 == 0) { // the comparison reads the program once
			t.Errorf("epoch %d: the rollback has read %d bytes", e, readBytes(t)-before)
		}
	}
}

// readBytes returns what this process has read from files so far.
func readBytes(t *testing.T) int64 {
	t.Helper()
	text, err := os.ReadFile("/proc/self/io")
	n, ok := procfs.Counter(text, "rchar:")
	if err != nil || !ok {
		t.Fatalf("%v in %q", err, text)
	}
	return n
}

// TestRewriterTakesNoFaults: tracking rests for as long as a program rewrites its memory, and returns when it stops.
func TestRewriterTakesNoFaults(t *testing.T) {
	const pages = 16 * mb / pageSize
	p := start(t, build(t, "passes"), "16", "16")
	pod, dir := newPod(t, nil, p)
	faults := func() uint64 {
		st, err := procfs.ReadStat(p.pid())
		if err != nil {
			t.Fatal(err)
		}
		return st.MinFlt
	}
	e := job.Epoch(1)
	for ; e <= 12; e++ {
		before := faults()
		checkpoint(t, pod, dir, e)
		if pass(t, p); e > 1 && faults()-before > pages/20 {
			t.Errorf("epoch %d cost %d faults for %d pages", e, faults()-before, pages)
		}
	}
	for idle := range 4 {
		r, err := capture(testCtx(t), pod, e)
		if err != nil {
			t.Fatal(err)
		}
		w, err := pod.Write(testCtx(t), e, dir, image.Options{}, Extra{})
		if err := errors.Join(err, pod.Commit(testCtx(t), e)); err != nil {
			t.Fatal(err)
		}
		if e++; idle > 0 && w.NewBytes > mb || idle > 2 && r.Copied > mb {
			t.Errorf("after %d idle intervals: %d bytes copied, %d written", idle, r.Copied, w.NewBytes)
		}
	}
	pass(t, p)
	rollbackCompared(t, pod, e-1)
}

// TestTrackingGoesOnAfterRollback: what a rollback writes does not make a program count as one that rewrites its memory.
func TestTrackingGoesOnAfterRollback(t *testing.T) {
	p := start(t, build(t, "passes"), "16", "16")
	pod, dir := newPod(t, nil, p)
	checkpoint(t, pod, dir, 1)
	pass(t, p)
	rollbackCompared(t, pod, 1)
	checkpoint(t, pod, dir, 2)
	r, err := capture(testCtx(t), pod, 3)
	if err != nil {
		t.Fatal(err)
	}
	if r.Copied > mb {
		t.Errorf("%d bytes of an idle program were copied", r.Copied)
	}
}

// TestRestWithoutRoomGoesFirst: ranks whose buffer is too small resume when the rest is read, before the buffer is
// written.
func TestRestWithoutRoomGoesFirst(t *testing.T) {
	exe := build(t, "passes")
	ranks := []*program{start(t, exe, "24", "24"), start(t, exe, "24", "24"), start(t, exe, "24", "24")}
	pod, dir := withBudget(t, 40*mb, ranks...)
	for e := job.Epoch(1); e <= 3; e++ {
		var stored int64
		pod.cfg.Lingered = func(time.Duration) {
			files, err := filepath.Glob(dir.Path() + "/*/.pod0.tmp/p*")
			for _, name := range files {
				var st unix.Stat_t
				err = errors.Join(err, unix.Stat(name, &st))
				stored += st.Blocks * 512
			}
			if err != nil {
				t.Error(err)
			}
		}
		mustCapture(t, pod, e, "held")
		want := frozenMemory(t, pod)
		if _, err := pod.Write(testCtx(t), e, dir, image.Options{Direct: true}, Extra{}); err != nil {
			t.Fatal(err)
		}
		if n := pod.Copies(); stored < 32*mb || stored > 40*mb || n > 40*mb {
			t.Errorf("epoch %d: the ranks resumed after %d bytes, with buffers of %d", e, stored, n)
		}
		compareWritten(t, pod.tentative, dir, e, want)
		wantDigests(t, dir, e)
		if err := pod.Commit(testCtx(t), e); err != nil {
			t.Fatal(err)
		}
		for _, p := range ranks {
			pass(t, p)
		}
		rollbackCompared(t, pod, e)
		for _, p := range ranks {
			pass(t, p)
		}
	}
}

func wantDigests(t *testing.T, dir *image.JobDir, e job.Epoch) {
	t.Helper()
	r, err := dir.Open(e, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(r.VerifyDigests(testCtx(t)), r.Close()); err != nil {
		t.Error(err)
	}
}

// TestChangesFitTheBuffer: a program that has no room for a copy waits only for its first image, if it changes
// little. The unchanged pages come from the image before, also if that is removed, or the next one is compressed.
func TestChangesFitTheBuffer(t *testing.T) {
	p := start(t, build(t, "passes"), "32", "2")
	pod, dir := withBudget(t, 8*mb, p)
	mustCapture(t, pod, 1, "held")
	keepEpoch(t, pod, dir, 1)
	for e := job.Epoch(2); e <= 4; e++ {
		pass(t, p)
		var o image.Options
		if e == 3 {
			if err := dir.Remove(2); err != nil {
				t.Fatal(err)
			}
		} else if e == 4 {
			o.Compression = image.CompressS2
		}
		want := captureUnheld(t, pod, e)
		pass(t, p)
		w, err := pod.Write(testCtx(t), e, dir, o, Extra{})
		if err := errors.Join(err, pod.Commit(testCtx(t), e)); err != nil || e == 2 && w.NewBytes > 4*mb {
			t.Fatalf("epoch %d: %v, %+v", e, err, w)
		}
		compareWritten(t, pod.committed, dir, e, want)
		wantDigests(t, dir, e)
		if back := rollbackCompared(t, pod, e); e < 4 && back.Bytes > 4*mb {
			t.Errorf("epoch %d: %d bytes were put back", e, back.Bytes)
		}
	}
}

// captureUnheld takes the stall of epoch e, after which the ranks must resume, and returns their memory in it.
func captureUnheld(t *testing.T, pod *Pod, e job.Epoch) []map[kernel.Range][]byte {
	t.Helper()
	ctx := testCtx(t)
	_, frozen := pod.Freeze(ctx, e)
	_, sent := pod.CaptureSend(ctx, e)
	r, err := pod.CaptureRecv(ctx, e)
	if err := errors.Join(frozen, sent, err); err != nil || r.Held {
		t.Fatalf("epoch %d: %v, %+v", e, err, r)
	}
	memory := frozenMemory(t, pod)
	if _, err := pod.Resume(ctx, e, nil); err != nil {
		t.Fatal(err)
	}
	return memory
}

// TestUnreadableBase: unchanged pages that are neither in the buffer nor readable cost one try.
func TestUnreadableBase(t *testing.T) {
	pod, dir := withBudget(t, 8*mb, start(t, build(t, "passes"), "32", "2"))
	checkpoint(t, pod, dir, 1)
	files, _ := filepath.Glob(dir.Path() + "/*/pod0/p*")
	if len(files) != 1 || os.Truncate(files[0], 2*pageSize) != nil {
		t.Fatalf("page files: %v", files)
	}
	mustCapture(t, pod, 2, "copy")
	_, err := pod.Write(testCtx(t), 2, dir, image.Options{}, Extra{})
	if no, ok := errors.AsType[*Refusal](err); !ok || !no.Retry {
		t.Fatalf("write: %v", err)
	}
	if err := pod.Abandon(testCtx(t), 2); err != nil {
		t.Fatal(err)
	}
	checkpoint(t, pod, dir, 3)
	rollbackCompared(t, pod, 3)
}
