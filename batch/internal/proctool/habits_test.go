package proctool

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// TestFilesOfHabits: the files of a program that is rolled back, killed and restarted, twice
// each, are those of an undisturbed run: no step is in them twice, or missing.
func TestFilesOfHabits(t *testing.T) {
	tier.Engine(t)
	habits := progtest.Habits(t, "../../..", t.TempDir())
	for i, habit := range habits[:2] {
		t.Run([]string{"scripts", "python"}[i], func(t *testing.T) {
			t.Parallel()
			const steps = " . 25 0.05"
			want, w := t.TempDir(), newWorld(t)
			w.dir = filepath.Join(w.dir, "work") // the output is not the program's
			if err := os.Mkdir(w.dir, 0o755); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", "exec "+habit+steps)
			cmd.Dir = want
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			images := filepath.Join(filepath.Dir(w.dir), "ckpt")
			l := w.start("run", "/bin/sh", "-c", "exec "+habit+steps)
			for range 2 {
				w.goesOn()
				var c Checkpoint
				w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", images)
				for range 2 {
					w.goesOn()
					if habit == habits[0] { // the processes of a checkpoint have ended soon after it
						if out, code := w.tryLam("rollback", "--pid", pidArg(l), images); code != 0 && !strings.Contains(out, "restart rebuilds them") {
							t.Errorf("rollback of a script: exit code %d: %s", code, out)
						}
						break
					}
					var r Rollback
					w.lam(&r, "rollback", "--pid", pidArg(l), images)
					if notes := append(c.Notes, r.Notes...); len(notes) > 0 {
						t.Errorf("notes %q", notes)
					}
				}
				w.goesOn()
				if err := l.cmd.Process.Kill(); err != nil {
					t.Fatal(err)
				}
				_ = l.cmd.Wait()
				l = w.start("restart", images)
			}
			l.wantEnd(0)
			if errs := l.errs.String(); errs != "" {
				t.Errorf("notes: %s", errs)
			}
			if err := os.Remove(filepath.Join(w.dir, "pid")); err != nil { // lam's
				t.Error(err)
			}
			if want, got := progtest.Tree(t, want), progtest.Tree(t, w.dir); want != got {
				t.Errorf("files differ: %s", progtest.Difference(want, got))
			}
			if left, _ := filepath.Glob(filepath.Join(w.dir, "../.lampause-*")); len(left) > 0 { // journals; what was being changed in place stays set aside
				t.Errorf("left behind: %v", left)
			}
		})
	}
}

// goesOn waits until the program has changed its files.
func (w *world) goesOn() {
	w.t.Helper()
	first := progtest.Tree(w.t, w.dir)
	for begin := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		if progtest.Tree(w.t, w.dir) != first {
			return
		}
		if time.Since(begin) > 30*time.Second {
			w.t.Fatalf("the program stands still: %s", strings.TrimSpace(w.text()))
		}
	}
}

// TestFilesStay: files do not go back below a program that runs, nor when their state is
// final, and the user is told.
func TestFilesStay(t *testing.T) {
	w := newWorld(t)
	l := w.start("run", "sh", "-c", "echo one >data; echo ready; until [ -e gate ]; do sleep 0.01; done; echo two, longer >data; cat data")
	w.until("ready")
	w.lam(&struct{}{}, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
	other := w.start("restart", "ckpt")
	w.open()
	l.wantEnd(0)
	other.wantEnd(70)
	if s := other.errs.String(); !strings.Contains(s, "only lengths were put back: the program that the image was made of still runs") {
		t.Errorf("while it runs: %q", s)
	}
	last := w.start("restart", "ckpt")
	last.wantEnd(70)
	if s := last.errs.String(); !strings.Contains(s, "only lengths were put back: there is no journal") {
		t.Errorf("after its end: %q", s)
	}
	if left, _ := filepath.Glob(filepath.Join(w.dir, "../.lampause*")); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}
