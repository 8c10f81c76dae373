package pause

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// TestLeasesGiveWay: whoever puts the files back, in the rollback or before it, does not wait for the
// lease of a frozen program. The kernel would let it wait for lease-break-time, 45 s.
func TestLeasesGiveWay(t *testing.T) {
	exe := build(t, "leased")
	for _, inRollback := range []bool{true, false} {
		dir, ctx := t.TempDir(), testCtx(t)
		touch(t, dir, "early")
		touch(t, dir, "late")
		putBack := func(context.Context) error {
			return errors.Join(openAtOnce(filepath.Join(dir, "early")), openAtOnce(filepath.Join(dir, "late")))
		}
		cfg := Config{Job: 1, Node: "n1", Files: job.FilesUndo, Log: zerolog.Nop(), Undone: func(string) bool { return false }}
		if inRollback {
			cfg.Undo = putBack
		}
		p, pod := start(t, exe, dir), New(cfg)
		defer pod.Close() //nolint:errcheck // after a failure
		pod.SetRanks([]Rank{{PID: p.pid()}}, p.ext)
		images, err := image.OpenJob(t.TempDir(), 1)
		if err != nil {
			t.Fatal(err)
		}
		defer images.Close() //nolint:errcheck // read only
		if _, err := capture(ctx, pod, 1); err != nil {
			t.Fatal(err)
		}
		keepEpoch(t, pod, images, 1)
		touch(t, dir, "go")
		await(t, "the second lease", func() bool { _, err := os.Stat(filepath.Join(dir, "on")); return err == nil })
		if _, err = pod.Stop(ctx); err == nil && !inRollback {
			err = putBack(ctx)
		}
		if err != nil {
			t.Fatal(err)
		}
		rollback(t, pod, 1, 1)
		p.wait()
	}
}

// openAtOnce opens a file for writing, and fails where that would wait for a lease.
func openAtOnce(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	return f.Close()
}
