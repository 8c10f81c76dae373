package pause

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/kernel"
)

// TestShareAfterFork: forked processes share their memory after a checkpoint and
// after a rollback as they did before, whatever the kernel knows of writes.
func TestShareAfterFork(t *testing.T) {
	exe := build(t, "family")
	for name, sys := range map[string]*kernel.Sys{"tracked": nil, "all written": kernel61()} {
		t.Run(name, func(t *testing.T) {
			p := start(t, exe)
			pod, dir := newPodBacked(t, sys, BackingCopy, p)
			if err := freezeAll(testCtx(t), pod); err != nil { // to know the family
				t.Fatal(err)
			}
			var pids []int
			for _, q := range pod.tree.List() {
				pids = append(pids, q.PID)
			}
			if err := pod.tree.Thaw(testCtx(t)); err != nil {
				t.Fatal(err)
			}
			before := anonymous(t, pids)
			if len(pids) != 4 || before < 20<<10 || before > 25<<10 {
				t.Fatalf("%d processes have %d KiB together", len(pids), before)
			}
			checkpoint(t, pod, dir, 1)
			if now := anonymous(t, pids); now > before+2<<10 {
				t.Errorf("%d KiB together, %d after the checkpoint", before, now)
			}
			rollBack(t, pod, 1, 1)
			if now := anonymous(t, pids); now > before+2<<10 {
				t.Errorf("%d KiB together, %d after the rollback", before, now)
			}
		})
	}
}

// anonymous returns how much private memory the processes have together, in KiB;
// what n of them share counts as an nth part for each.
func anonymous(t *testing.T, pids []int) (sum int) {
	t.Helper()
	for _, pid := range pids {
		f, err := os.Open(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
		if err != nil {
			t.Fatal(err)
		}
		for lines := bufio.NewScanner(f); lines.Scan(); {
			if v, ok := strings.CutPrefix(lines.Text(), "Pss_Anon:"); ok {
				n := 0
				if _, err := fmt.Sscan(v, &n); err != nil {
					t.Fatal(err)
				}
				sum += n
			}
		}
		_ = f.Close()
	}
	return sum
}

func freezeAll(ctx context.Context, pod *Pod) error {
	_, err := pod.tree.Freeze(ctx, 0)
	return err
}
