package ledger

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/lampause/lampause/cmd/lam/internal/batch/system"
	"github.com/lampause/lampause/internal/check/formattest"
)

// busy is a batch system whose jobs all run.
type busy struct {
	system.System
	questions int
}

func (b *busy) Over(context.Context, string) bool { b.questions++; return false }

func TestTasksOfAnArrayShareOneSweep(t *testing.T) {
	ctx, dir, queue := t.Context(), filepath.Join(t.TempDir(), "run[1]"), &busy{}
	for task := range 2 * sweepMost {
		l, err := Open(ctx, dir, system.Job{ID: strconv.Itoa(task), Run: "1"})
		formattest.Must(t, err, Sweep(ctx, dir, queue))
		s, err := l.Claim(ctx, "a", command("./a"), "", nobody)
		formattest.Must(t, err)
		formattest.Must(t, s.Save(), s.Close())
	}
	if queue.questions > sweepMost {
		t.Errorf("%d questions to the batch system", queue.questions)
	}
	formattest.Write(t, dir+"/results/data", "not a job's")
	earlier := time.Now().Add(-sweepPause)
	formattest.Must(t, os.Chtimes(filepath.Join(dir, sweptName), earlier, earlier))
	for range 3 { // no pause while there is something to remove
		formattest.Must(t, Sweep(ctx, dir, over{}))
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 1 || left[0].Name() != "results" {
		t.Errorf("left: %v, %v", left, err)
	}
}

// over is a batch system that knows of no job.
type over struct{ system.System }

func (over) Over(context.Context, string) bool { return true }
