package pause

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

func noFile(string) bool { return false }

// TestLoad leaves little memory to the rollback, and none that is wrong. What was loaded counts
// for one rollback only.
func TestLoad(t *testing.T) {
	p := start(t, build(t, "big"), "48", "1")
	pod, dir := newPod(t, nil, p)
	ctx := testCtx(t)
	checkpoint(t, pod, dir, 1)
	if err := pod.Load(ctx, 1, noFile); !errors.Is(err, ErrOrder) {
		t.Errorf("a load while the program runs: %v", err)
	}
	pod.tree.Forget(pod.tree.Known(p.pid())) // all counts as written
	all := pod.committed.Procs[0].Pages.Bytes()
	for i, c := range []struct {
		load  job.Epoch
		ahead bool
	}{{1, true}, {2, false}, {1, true}} {
		if _, err := pod.Stop(ctx); err != nil {
			t.Fatal(err)
		}
		if err := pod.Load(ctx, c.load, noFile); err != nil {
			t.Fatal(err)
		}
		r, err := pod.Rollback(ctx, 1, uint64(i+1))
		if err != nil {
			t.Fatal(err)
		}
		if c.ahead != (r.Bytes < all/4) {
			t.Errorf("%+v: the rollback wrote %d of %d bytes", c, r.Bytes, all)
		}
		compareMemory(t, pod, pod.committed)
		if _, err := pod.Release(ctx); err != nil {
			t.Fatal(err)
		}
	}
}

// TestLoadFaults has the n-th call of a load fail, until none does. The rollback makes up for it.
func TestLoadFaults(t *testing.T) {
	tier.Engine(t)
	exe := build(t, "mix")
	const steps = "600"
	want := reference(t, exe, steps)
	out := filepath.Join(t.TempDir(), "out")
	p := start(t, exe, out, steps)
	f := &progtest.Fault{}
	pod, dir := newPod(t, kernel.New(f.Hook), p)
	checkpoint(t, pod, dir, 1)
	stride := 7
	if os.Getenv("LAM_TEST_LONG") != "" {
		stride = 1
	}
	failed := 0
	for n, hit := 1, "none"; hit != ""; n += stride {
		ctx := testCtx(t)
		if _, err := pod.Stop(ctx); err != nil {
			t.Fatal(err)
		}
		f.Arm(n)
		if pod.Load(ctx, 1, noFile) != nil {
			failed++
		}
		hit = f.Arm(0)
		if _, err := pod.Rollback(ctx, 1, uint64(n)); err != nil {
			t.Fatalf("call %d (%s): %v", n, hit, err)
		}
		if _, err := pod.Release(ctx); err != nil {
			t.Fatalf("call %d (%s): release: %v", n, hit, err)
		}
		runsFree(t, p.pid(), hit)
	}
	p.wait()
	if got, err := os.ReadFile(out); err != nil || string(got) != want || failed == 0 {
		t.Fatalf("%v; %d loads failed; output equal to that of an undisturbed run: %t", err, failed, string(got) == want)
	}
}
