package proctool

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/meter"
)

// TestBytesAreCounted: checkpoint, rollback and restart each report the program's memory as their progress.
func TestBytesAreCounted(t *testing.T) {
	const heap = 4 << 20
	w := newWorld(t)
	w.shell("mkfifo go")
	l := w.start("run", "bash", "-c", `printf -v heap %4194304s; echo full; read -r <>go`)
	w.until("full")
	dir, files := filepath.Join(w.dir, "ckpt"), solo.FileOptions{Files: "undo"}
	var b meter.Board
	ctx := b.Attach(t.Context(), meter.Subject{})
	var c *Checkpoint
	want := func(what string, stage meter.Stage, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		for _, r := range b.Readings() {
			if r.Stage == stage && r.Ended && r.Done >= heap && r.Done < c.Bytes+heap {
				return
			}
		}
		t.Errorf("%s of %d bytes: %+v", what, c.Bytes, b.Readings())
	}
	c, err := solo.TakeCheckpoint(ctx, &Checkpoint{PID: l.pid, Dir: dir}, files, solo.Outsiders{}, nil, image.Options{})
	want("checkpoint", meter.Write, err)
	_, err = solo.RollBack(ctx, l.pid, dir, files, solo.Outsiders{})
	want("rollback", meter.Load, err)
	end := func(pid int, cmd *exec.Cmd) {
		t.Helper()
		if err := unix.Kill(pid, unix.SIGKILL); err != nil || cmd.Wait() == nil {
			t.Errorf("not killed: %v", err)
		}
	}
	end(l.pid, l.cmd)

	b = meter.Board{}
	report, theirs, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer report.Close()
	cmd := exec.CommandContext(t.Context(), w.program(), "proc", "restart", "--report-fd", "3", "--report-progress", dir)
	cmd.Dir, cmd.ExtraFiles = w.dir, []*os.File{theirs}
	err = cmd.Start()
	if theirs.Close(); err != nil {
		t.Fatal(err)
	}
	text, got, err := firstDocument(meter.Skim(ctx, report))
	if err != nil {
		t.Fatalf("restart: %v: %s", err, text)
	}
	end(got.PID, cmd)
	want("restart", meter.Load, nil)
}
