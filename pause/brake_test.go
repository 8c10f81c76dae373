package pause

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
)

// TestNoRoom has a job for whose memory there is no room twice: the image is the copy,
// and a rollback reads only what was written since.
func TestNoRoom(t *testing.T) {
	p := start(t, build(t, "big"), "48", "1")
	pod, dir := newPod(t, nil, p)
	var stands atomic.Int32
	pod.cfg.Budget, pod.cfg.Lingered = 1<<20, func(context.Context, time.Duration) error { stands.Add(1); return nil }
	newPool(pod, nil, func(...int) int64 { return 1 << 30 })
	for e := job.Epoch(1); e <= 3; e++ {
		r, err := capture(testCtx(t), pod, e)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(r.Backing, "disk: no copy is kept") || r.Held {
			t.Fatalf("epoch %d: %q, held %v", e, r.Backing, r.Held)
		}
		keepEpoch(t, pod, dir, e)
		if left := copies(t, p); len(left) > 0 || pod.Copies() != 0 {
			t.Fatalf("epoch %d: %v are left, and %d bytes", e, left, pod.Copies())
		}
		back := rollbackCompared(t, pod, e)
		if tracksWrites() && back.Bytes > pod.committed.Procs[0].Pages.Bytes()/2 {
			t.Errorf("epoch %d: %d bytes were put back", e, back.Bytes)
		}
	}
	if n := stands.Load(); n != 0 {
		t.Errorf("the program was held %d times with memory free", n)
	}
}

// TestRelieve wants copies given up when others need their memory, and the next
// rollback and checkpoint as right as before.
func TestRelieve(t *testing.T) {
	p := start(t, build(t, "big"), "48", "1")
	pod, dir := newPod(t, nil, p)
	left := int64(1 << 30)
	newPool(pod, nil, func(...int) int64 { return left })
	for e := job.Epoch(1); e <= 4; e++ {
		checkpoint(t, pod, dir, e)
		if err := pod.Prepare(testCtx(t)); err != nil {
			t.Fatal(err)
		}
		before := pod.Copies()
		if left = 2 * before; e%2 == 0 {
			left = before / 5
		}
		if _, err := pod.Relieve(dir, time.Minute); err != nil {
			t.Fatal(err)
		}
		if now := pod.Copies(); e%2 == 1 && now != before || e%2 == 0 && now > before/2 {
			t.Errorf("epoch %d: copies took %d bytes, and take %d", e, before, now)
		}
		if left = 0; e == 4 { // nothing stays
			if _, err := pod.Relieve(dir, time.Minute); err != nil || pod.Copies() != 0 {
				t.Errorf("%v, %d bytes are kept", err, pod.Copies())
			}
		}
		left = 1 << 30
		rollbackCompared(t, pod, e)
	}
}

// TestSpareOfGrowingProgram: a program takes the memory that was free when its spare copy was
// begun. That copy once stayed, and the kernel killed the program.
func TestSpareOfGrowingProgram(t *testing.T) {
	p := start(t, build(t, "big"), "96", "1")
	pod, dir := newPod(t, nil, p)
	growing, looks := false, 0
	newPool(pod, nil, func(...int) int64 {
		if !growing {
			return 1 << 30
		}
		if looks++; looks > 2 { // the budget, and the first piece
			return 100 << 20
		}
		return 1 << 30
	})
	checkpoint(t, pod, dir, 1)
	kept := pod.Copies()
	growing = true
	if err := pod.Prepare(testCtx(t)); !errors.Is(err, ErrBudget) || pod.Copies() != kept {
		t.Errorf("%v; copies took %d bytes, and take %d", err, kept, pod.Copies())
	}
}

// awaitLinger waits until the brake has frozen the ranks, or has let them go.
func awaitLinger(t *testing.T, pod *Pod, want bool) {
	t.Helper()
	for ctx := testCtx(t); ; time.Sleep(time.Millisecond) {
		pod.mu.Lock()
		is := pod.lingers() && pod.tree.Holds()
		pod.mu.Unlock()
		if is == want {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("the ranks linger: %v", is)
		}
	}
}

// TestBrake: a program that could fill the free memory between two looks does not begin to run. It was
// once held after the first look, and the kernel had killed it by then. It runs while there is room, and
// whatever becomes of the epoch, it goes on at the end.
func TestBrake(t *testing.T) {
	p := start(t, build(t, "big"), "48", "1")
	pod, dir, left := scarce(t, BackingDisk, p)
	for i, end := range []func(job.Epoch){
		func(e job.Epoch) { keepEpoch(t, pod, dir, e) },
		func(e job.Epoch) {
			if err := pod.Abandon(testCtx(t), e); err != nil {
				t.Fatal(err)
			}
		},
		func(job.Epoch) { rollbackCompared(t, pod, 1) },
	} {
		e := job.Epoch(i + 1)
		left.Store(100 << 20)
		mustCapture(t, pod, e, "disk")
		if st, err := procfs.ReadStatus(p.pid()); err != nil || st.TracerPid == 0 {
			t.Fatalf("epoch %d: the program runs without room (%v)", e, err)
		}
		left.Store(1 << 30)
		awaitLinger(t, pod, false)
		runsFree(t, p.pid(), "with room")
		left.Store(1 << 20)
		awaitLinger(t, pod, true)
		end(e)
		runsFree(t, p.pid(), "after the epoch")
	}
}

// TestBrakeAfterAnEnd: the brake finds that a rank has ended. It holds the other, and the fork of the
// first is still needed for the image.
func TestBrakeAfterAnEnd(t *testing.T) {
	first, second := start(t, build(t, "big"), "8", "1"), start(t, build(t, "big"), "8", "1")
	pod, dir, left := scarce(t, BackingDisk, first, second)
	mustCapture(t, pod, 1, "disk")
	kill(t, first)
	left.Store(0)
	awaitLinger(t, pod, true)
	if pod.tree.Known(first.pid()) != nil {
		t.Fatal("the rank is not forgotten")
	}
	keepEpoch(t, pod, dir, 1)
	runsFree(t, second.pid(), "after the epoch")
}

// kill kills a program, and waits until it runs no more.
func kill(t *testing.T, p *program) {
	t.Helper()
	if err := unix.Kill(p.pid(), unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	for ctx := testCtx(t); !proc.Ended(p.pid()) && ctx.Err() == nil; {
		time.Sleep(time.Millisecond)
	}
}
