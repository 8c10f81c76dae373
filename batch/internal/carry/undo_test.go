package carry

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// covered is a call whose program has files that go back with it, and journals of them.
func covered(t *testing.T, dir string) *carrier {
	t.Helper()
	l, err := ledger.Open(t.Context(), t.TempDir(), system.Job{ID: "7", Run: "1"})
	if err != nil {
		t.Fatal(err)
	}
	p := command("./a")
	p.Dir = dir
	c := &carrier{Config: Config{Program: p, Say: func(text string) { t.Error(text) }}}
	if c.step, err = l.Claim(t.Context(), "", p, "", nobody); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.step.Close() })
	c.space = c.workspace()
	c.space.Step = c.step
	c.space.Cover(job.FilesUndo)
	write(t, c.step.Record.Files)
	return c
}

// write makes the journals of a program.
func write(t *testing.T, f journal.Config) {
	t.Helper()
	j, err := journal.Open(f)
	if err != nil {
		t.Fatal(err)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	if journals(t, f.Dirs[0]) == 0 {
		t.Fatal("no journals")
	}
}

// journals counts those of a directory.
func journals(t *testing.T, dir string) int {
	t.Helper()
	beside, err := filepath.Glob(filepath.Join(filepath.Dir(dir), journal.PlacePrefix+"*"))
	if err != nil {
		t.Fatal(err)
	}
	within, err := filepath.Glob(filepath.Join(dir, journal.PlacePrefix+"*"))
	if err != nil {
		t.Fatal(err)
	}
	return len(beside) + len(within)
}

// A program that begins anew leaves no journals of the run that was killed.
func TestJournalsOfAKilledRun(t *testing.T) {
	dir := t.TempDir()
	c := covered(t, dir)
	old := c.step.Record.Files.Key
	c.space.Cover(job.FilesUndo)
	if n := journals(t, dir); n > 0 || c.step.Record.Files.Key == old {
		t.Errorf("%d journals are left of a run that nobody returns to", n)
	}
}

// running is a program that runs until it is closed.
type running struct {
	Program
	closed func()
}

func (r *running) Close() error {
	r.closed()
	return nil
}

// The journals of a cancelled program last as long as it runs.
func TestCancelledProgramKeepsItsJournals(t *testing.T) {
	dir := t.TempDir()
	c := covered(t, dir)
	p := &running{closed: func() {
		if journals(t, dir) == 0 {
			t.Error("removed while the program runs")
		}
	}}
	c.program, c.step.Record.Runs = p, []ledger.Run{{}}
	if status, err := (&driver{carrier: c}).end(t.Context(), machine.End{Outcome: machine.Discarded, Status: unix.WaitStatus(unix.SIGTERM)}); err != nil || status.Signal() != unix.SIGTERM {
		t.Errorf("%#x, %v", status, err)
	}
	if n := journals(t, dir); n > 0 {
		t.Errorf("%d journals are left", n)
	}
}

// Journals that cannot be removed at the end of a program, or of its job, are removed later.
func TestJournalsAreRemovedLater(t *testing.T) {
	for name, end := range map[string]func(*ledger.Step) error{
		"ended":     func(s *ledger.Step) error { return s.Ended(t.Context(), 0, ledger.Mark{}) },
		"forgotten": func(s *ledger.Step) error { _ = s.Forget(t.Context()); return nil }, // says so
	} {
		t.Run(name, func(t *testing.T) {
			top := t.TempDir()
			dir, away := filepath.Join(top, "up", "run"), filepath.Join(top, "away")
			if err := os.MkdirAll(dir, 0o700); err != nil {
				t.Fatal(err)
			}
			c := covered(t, dir)
			up := filepath.Dir(dir)
			for _, err := range []error{os.Rename(up, away), os.Symlink(up, up)} { // nobody gets to the files
				if err != nil {
					t.Fatal(err)
				}
			}
			if err := end(c.step); err != nil {
				t.Fatal(err)
			}
			if err := c.step.Close(); err != nil {
				t.Fatal(err)
			}
			images := filepath.Dir(c.step.Ledger.Dir)
			if err := ledger.Sweep(t.Context(), images, over{}); err == nil {
				t.Error("swept, and the journals cannot be gone")
			}
			for _, err := range []error{os.Remove(up), os.Rename(away, up)} {
				if err != nil {
					t.Fatal(err)
				}
			}
			if err := ledger.Sweep(t.Context(), images, over{}); err != nil {
				t.Error(err)
			}
			if n := journals(t, dir); n > 0 {
				t.Errorf("%d journals are left", n)
			}
			if left, err := ledger.List(images); err != nil || len(left) > 0 {
				t.Errorf("%+v, %v", left, err)
			}
		})
	}
}
