package pause

import (
	"bytes"
	"testing"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/anonmem"
)

// TestRoundLeavesOutRewrittenPages: a warm standby gets only pages that are still as surveyed, and a cold one
// gets all. What is left out counts as changed in the next round.
func TestRoundLeavesOutRewrittenPages(t *testing.T) {
	if !kernel.PagemapScan.Available() {
		t.Skip("sums do not show what a running process has written")
	}
	ctx, p := testCtx(t), start(t, build(t, "passes"), "32", "16")
	pod, _ := newPod(t, nil, p)
	survey := func(base anonmem.Version) *anonmem.Outline {
		o, err := pod.Survey(ctx, base)
		if err != nil {
			t.Fatal(err)
		}
		return o
	}
	first := survey("")
	pid := first.Shape.Processes[0].PID
	leftOut := func(warm bool) []kernel.Range {
		var wire bytes.Buffer
		left := first.Present[pid]
		err := pod.SendPages(ctx, &wire, anonmem.Want{Version: first.Version, Pages: first.Present, Warm: warm})
		if err == nil {
			err = anonmem.Receive(ctx, &wire, func(_ int, _ [][]byte, remote []kernel.Range) error {
				left = kernel.Subtract(left, remote)
				return nil
			})
		}
		if err != nil {
			t.Fatal(err)
		}
		return left
	}
	p.pass()
	if left := leftOut(false); len(left) > 0 {
		t.Errorf("a cold standby lacks %x", left)
	}
	left := leftOut(true)
	if n := kernel.Total(left); n < 15<<20 || n > 19<<20 { // the last write may have hit a huge page
		t.Errorf("%d bytes are left out after 16 MB were written", n)
	}
	if same := kernel.Intersect(left, survey(first.Version).Same[pid]); len(same) > 0 {
		t.Errorf("%x was left out although it has not changed", same)
	}
}
