package ptrace

import (
	"testing"
	"time"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/progtest"
)

// TestLandlockDepth makes every call of the count fail once: no answer is taken for
// another, and the program has no child that it did not make.
func TestLandlockDepth(t *testing.T) {
	if !kernel.HasLandlock() {
		t.Skip("this kernel has no Landlock")
	}
	ours, err := kernel.LandlockDepth()
	if err != nil {
		t.Fatal(err)
	}
	p := start(t, build(t, "count"))
	fault := &progtest.Fault{}
	tr := newTracer(t, fault.Hook)
	for n := 1; ; n++ {
		ctx := testCtx(t)
		f, err := tr.Freeze(ctx, p.pid())
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Prepare(ctx); err != nil {
			t.Fatal(err)
		}
		var depth int
		fault.Arm(n)
		begin := time.Now()
		err = tr.Do(func() error { depth, err = f.landlockDepth(ctx, f.Leader()); return err })
		took, hit := time.Since(begin), fault.Arm(0)
		if err == nil && depth != ours || err != nil && hit == "" {
			t.Errorf("call %d (%s): depth %d, ours %d: %v", n, hit, depth, ours, err)
		}
		if err := f.Thaw(ctx); err != nil {
			t.Fatal(err)
		}
		if kids, err := procfs.Children(p.pid()); err != nil || len(kids) > 0 {
			t.Fatalf("call %d (%s): children %v (%v)", n, hit, kids, err)
		}
		if hit == "" {
			t.Logf("%d calls, %v", n-1, took)
			return
		}
	}
}
