package proctool

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/test/progtest"
)

// TestLargeFile is one that has grown large while it was open. It goes back twice with its
// program, and once more at a restart, and no more of it is kept than was changed.
func TestLargeFile(t *testing.T) {
	progtest.SkipIfBlocksAreShared(t)
	prog := build(t, "large")
	calm := newWorld(t)
	calm.allow(0, 4)
	want, err := calm.plain([]string{prog})
	if err != nil {
		t.Fatal(err)
	}

	w := newWorld(t)
	w.file, w.under = true, []string{"sh", "-c", `ulimit -n 1024 && exec "$@"`, "sh"}
	l := w.start("run", prog)
	w.until("step 0 ")
	checkpoint := func(dir string) {
		var c Checkpoint
		if w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", dir); len(c.Notes) > 0 {
			t.Errorf("checkpoint: %q", c.Notes)
		}
	}
	checkpoint("first")
	w.allow(0, 1)
	checkpoint("second")
	for range 2 {
		w.allow(1, 3)
		var r Rollback
		if w.lam(&r, "rollback", "--pid", pidArg(l), "second"); len(r.Notes) > 0 {
			t.Errorf("rollback: %q", r.Notes)
		}
	}
	w.allow(1, 3)
	w.wantBlocks(9)
	if err := unix.Kill(l.pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	l.wantEnd(128 + int(unix.SIGKILL))
	l = w.start("restart", "first")
	w.allow(0, 3)
	w.wantBlocks(8)
	w.write("go3", nil)
	l.wantEnd(0)

	was, err := os.ReadFile(filepath.Join(calm.dir, "large"))
	is, _ := os.ReadFile(filepath.Join(w.dir, "large"))
	if err != nil || !bytes.Equal(was, is) || w.text() != want || l.errs.Len() > 0 {
		t.Errorf("not as undisturbed: %v\n%s%s", err, w.text(), l.errs.String())
	}
}

// allow lets the program of large.c do some steps. One that runs has done them afterwards, and
// waits when it is taken back.
func (w *world) allow(from, to int) {
	w.t.Helper()
	for n := from; n < to; n++ {
		w.write(fmt.Sprint("go", n), nil)
	}
	if w.file {
		w.until(fmt.Sprintf("step %d ", to))
		for n := from; n < to; n++ {
			_ = os.Remove(filepath.Join(w.dir, fmt.Sprint("go", n)))
		}
	}
}

// wantBlocks wants the journals as large as some blocks of 64 KiB, and their marks.
func (w *world) wantBlocks(n int64) {
	w.t.Helper()
	epochs, _ := filepath.Glob(filepath.Join(w.dir, "..", journal.PlacePrefix+"*", "epoch-*"))
	if got := progtest.Room(epochs...); got>>16 != n {
		w.t.Errorf("the journals take %d bytes, want %d blocks", got, n)
	}
}
