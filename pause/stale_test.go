package pause

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/socket"
	"github.com/lampause/lampause/test/progtest"
)

// TestForgottenProcess: a process that could not be frozen once (a debugger had
// it) is forgotten and found again. Its scans are counted from the start then;
// copies of the old count must not be taken for recent ones, neither by the next
// checkpoint nor by a rollback.
func TestForgottenProcess(t *testing.T) {
	f := &progtest.Fault{}
	p := start(t, build(t, "big"), "16", "1")
	pod, dir := newPodBacked(t, kernel.New(f.Hook), BackingCopy, p)
	e := job.Epoch(0)
	lose := func() {
		t.Helper()
		e++
		f.Arm(1)
		if _, err := pod.Freeze(testCtx(t), e); err == nil {
			t.Fatal("frozen in spite of a fault")
		}
		f.Arm(0)
		runsFree(t, p.pid(), "freeze")
	}
	round := func(commit bool) {
		t.Helper()
		e++
		checkpointCompared(t, pod, dir, e, commit)
	}
	for range 3 {
		round(true)
		lose()
		round(true)
		round(true)
		kept := e
		lose()
		for range 3 {
			round(false)
		}
		rollbackCompared(t, pod, kept)
	}
}

// checkpointCompared takes epoch e, whose copy of memory must be what the program has,
// and commits or abandons it.
func checkpointCompared(t *testing.T, pod *Pod, dir *image.JobDir, e job.Epoch, commit bool) {
	t.Helper()
	ctx := testCtx(t)
	for _, s := range []func() (*Report, error){
		func() (*Report, error) { return pod.Freeze(ctx, e) },
		func() (*Report, error) { return pod.CaptureSend(ctx, e) },
		func() (*Report, error) { return pod.CaptureRecv(ctx, e) },
	} {
		if _, err := s(); err != nil {
			t.Fatal(err)
		}
	}
	compareCopy(t, pod)
	if _, err := pod.Resume(ctx, e, []socket.Mark{}); err != nil {
		t.Fatal(err)
	}
	if !commit {
		if err := pod.Abandon(ctx, e); err != nil {
			t.Fatal(err)
		}
		return
	}
	if _, err := pod.Write(ctx, e, dir, image.Options{}, Extra{}); err != nil {
		t.Fatal(err)
	}
	if err := pod.Commit(ctx, e); err != nil {
		t.Fatal(err)
	}
}

// TestDroppedPages: a page of a private file that was written and then dropped is
// as in the file again. The kernel leaves a mark there which is no write: older
// copies must not be taken for what the program has, neither by a checkpoint nor
// by a rollback, whichever of program and rollback dropped it.
func TestDroppedPages(t *testing.T) {
	p := start(t, build(t, "drops"))
	pod, dir := newPodBacked(t, nil, BackingCopy, p)
	tell := func(sig unix.Signal) {
		t.Helper()
		if err := unix.Kill(p.pid(), sig); err != nil {
			t.Fatal(err)
		}
		if line, err := p.out.ReadString('\n'); err != nil {
			t.Fatalf("the program said %q: %v", line, err)
		}
	}
	checkpointCompared(t, pod, dir, 1, true)
	tell(unix.SIGUSR1)
	checkpointCompared(t, pod, dir, 2, false)
	rollbackCompared(t, pod, 1)
	checkpointCompared(t, pod, dir, 3, true)
	tell(unix.SIGUSR1)
	checkpointCompared(t, pod, dir, 4, true)
	tell(unix.SIGUSR2)
	rollbackCompared(t, pod, 4)
	tell(unix.SIGUSR2)
	for e := job.Epoch(5); e < 8; e++ {
		checkpointCompared(t, pod, dir, e, true)
	}
}
