package ledger

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// busy is a batch system whose jobs all run.
type busy struct {
	system.System
	questions int
}

func (b *busy) Query(context.Context, system.Identity) (system.Status, error) {
	b.questions++
	return system.Status{}, nil
}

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

func (over) Query(context.Context, system.Identity) (system.Status, error) {
	return system.Status{Ended: true}, nil
}

func (over) Resuming(context.Context, system.Kind, string) ([]system.Identity, error) {
	return nil, nil
}

// Only the checkpoint of a failure expires.
func TestSweepOfFailedJobs(t *testing.T) {
	dir, pods := t.TempDir(), map[job.PodIndex]string{0: "x"}
	for id, f := range map[string]*Failure{"expired": {Until: time.Now().Add(-time.Hour)}, "failed": {Until: time.Now().Add(time.Hour)}, "refused": nil} {
		l, err := Open(t.Context(), dir, system.Job{ID: id, Run: "1"})
		formattest.Must(t, err)
		s, err := l.Claim(t.Context(), "a", command("./a"), "", nobody)
		formattest.Must(t, err)
		images, err := s.Images()
		formattest.Must(t, err, os.MkdirAll(s.Dir+"/1/pod0", 0o700))
		s.Record.Marks, s.Record.Failure = map[job.Epoch]Mark{1: {}}, f
		formattest.Must(t, images.MarkCommitted(image.Commit{Job: ImageJob, Epoch: 1, Pods: pods, SetDigest: image.SetDigest(pods)}), images.Close(), s.Save(), s.Close())
	}
	formattest.Must(t, Sweep(t.Context(), dir, over{}))
	if left, err := List(dir); err != nil || len(left) != 2 || left[0].Job != "failed" {
		t.Errorf("left: %+v, %v", left, err)
	}
}
