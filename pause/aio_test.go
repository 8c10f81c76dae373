package pause

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// TestAIOEndsBeforeFiles: no request of io_submit is left when the files go back, in the rollback or
// before it. A process without a free descriptor does not fail the recovery.
func TestAIOEndsBeforeFiles(t *testing.T) {
	exe := build(t, "inflight")
	for _, inRollback := range []bool{true, false} {
		dir, ctx := t.TempDir(), testCtx(t)
		p := start(t, exe, dir)
		putBack := func(context.Context) error {
			kids, err := procfs.Children(p.pid())
			if len(kids) != 1 {
				return errors.Join(err, fmt.Errorf("children: %v", kids))
			}
			return errors.Join(noContext(p.pid()), noContext(kids[0]))
		}
		cfg := Config{Job: 1, Node: "n1", Files: job.FilesUndo, Log: zerolog.Nop(), Undone: func(string) bool { return false }}
		if inRollback {
			cfg.Undo = putBack
		}
		pod := withEpoch(t, cfg, p)
		touch(t, dir, "go")
		await(t, "the requests", func() bool { _, err := os.Stat(filepath.Join(dir, "on")); return err == nil })
		_, err := pod.Stop(ctx)
		if err == nil && !inRollback {
			err = putBack(ctx)
		}
		if err != nil {
			t.Fatal(err)
		}
		rollBack(t, pod, 1, 1)
		p.wait()
	}
}

func noContext(pid int) error {
	maps, err := procfs.Maps(pid)
	if slices.ContainsFunc(maps, func(m procfs.Map) bool { return m.Path == procfs.AIOPath }) {
		return fmt.Errorf("process %d still has a context of io_setup", pid)
	}
	return err
}
