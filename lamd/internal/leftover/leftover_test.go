package leftover

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == Command {
		syscall.Exit(Main(os.Stdin, os.Stderr)) // os.Exit waits a second for reports of races
	}
	os.Exit(m.Run())
}

// TestRemove: the journals of a job go with its images, with its owner's rights. Those of
// another job stay.
func TestRemove(t *testing.T) {
	for _, uid := range []int{os.Geteuid(), 65534} {
		if uid != os.Geteuid() && os.Geteuid() != 0 {
			t.Log("only root removes for others")
			continue
		}
		state, work := t.TempDir(), filepath.Join(t.TempDir(), "work")
		if err := os.Mkdir(work, 0o700); err != nil {
			t.Fatal(err)
		}
		for id, key := range map[job.ID]string{1: "one", 2: "two"} {
			if err := Note(imagesOf(t, state, id), specOf(journal.Config{Dirs: []string{work}, Key: key}, uid)); err != nil {
				t.Fatal(err)
			}
			j, err := journal.Open(journal.Config{Dirs: []string{work}, Key: key})
			if err == nil {
				err = j.Close()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		giveAll(t, filepath.Dir(work), uid)
		if err := Remove(t.Context(), imagesOf(t, state, 1), false); err != nil {
			t.Error(err)
		}
		wantJournals(t, filepath.Dir(work), 1)
		if err := RemoveAll(t.Context(), state); err != nil {
			t.Error(err)
		}
		wantJournals(t, filepath.Dir(work), 0)
		if left, err := filepath.Glob(filepath.Join(state, "n1", "jobs", "*"+suffix)); err != nil || len(left) > 0 {
			t.Errorf("notes: %q, %v", left, err)
		}
	}
}

// TestNeeded: journals by which a later life of the job goes back, in whatever cluster, stay when
// an earlier one is forgotten. The end of the job itself removes them.
func TestNeeded(t *testing.T) {
	for name, c := range map[string]struct {
		stored, runs, left, refused bool
	}{"the node left": {left: true}, "stored": {stored: true}, "stored, runs": {stored: true, runs: true}, "runs": {runs: true, refused: true}} {
		t.Run(name, func(t *testing.T) {
			state, work := t.TempDir(), filepath.Join(t.TempDir(), "work")
			files := journal.Config{Dirs: []string{work}, Key: "k"}
			images := imagesOf(t, state, 1)
			note := func() {
				if err := Note(images, specOf(files, os.Geteuid())); err != nil {
					t.Fatal(err)
				}
			}
			note()
			err := os.Mkdir(work, 0o700)
			if err == nil {
				err = journal.Keep(files, "/shared") // where there are none, none are made
			}
			if err != nil {
				t.Fatal(err)
			}
			wantJournals(t, filepath.Dir(work), 0)
			j, err := journal.Open(files)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = j.Close() }()
			if c.stored {
				if err := errors.Join(journal.Keep(files, "/shared"), journal.Keep(files, "/shared")); err != nil {
					t.Fatal(err)
				}
			}
			if !c.runs {
				_ = j.Close()
			}
			if c.left {
				if err := Leave(state); err != nil {
					t.Error(err)
				}
			}
			if err := Remove(t.Context(), images, false); (err != nil) != c.refused {
				t.Errorf("dropped: %v", err)
			}
			if !c.left {
				note()
			}
			if err := RemoveAll(t.Context(), state); err != nil {
				t.Errorf("purged: %v", err)
			}
			wantJournals(t, filepath.Dir(work), 1)
			note()
			if err := Remove(t.Context(), images, true); err != nil {
				t.Error(err)
			}
			wantJournals(t, filepath.Dir(work), 0)
		})
	}
}

// TestForgedNote: root may halt a user's cluster, and has no more removed there than that user
// could remove himself.
func TestForgedNote(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root has more rights than others")
	}
	state, others, work := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "work")
	files := journal.Config{Dirs: []string{work}, Key: "k"}
	err := os.Mkdir(work, 0o700)
	if err != nil {
		t.Fatal(err)
	}
	j, err := journal.Open(files)
	if err == nil {
		err = j.Close()
	}
	for _, in := range []string{state, others} {
		if err == nil {
			err = Note(imagesOf(t, in, 1), specOf(files, 0))
		}
	}
	if err == nil { // root's own notes are not the user's
		err = os.Mkdir(filepath.Join(state, "n2"), 0o700)
	}
	if err == nil {
		err = os.Symlink(filepath.Join(others, "n1", "jobs"), filepath.Join(state, "n2", "jobs"))
	}
	if err != nil {
		t.Fatal(err)
	}
	giveAll(t, state, 65534)
	if err := RemoveAll(t.Context(), state); err == nil {
		t.Error("nobody says that journals stay")
	}
	wantJournals(t, filepath.Dir(work), 1)
}

func specOf(files journal.Config, uid int) *job.Spec {
	return &job.Spec{Files: string(job.FilesUndo), FilesDirs: files.Dirs, FilesKey: files.Key, UID: uint32(uid), GID: uint32(uid)} //nolint:gosec // a user
}

func imagesOf(t *testing.T, state string, id job.ID) string {
	t.Helper()
	jobs := filepath.Join(state, "n1", "jobs")
	if err := os.MkdirAll(jobs, 0o700); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(jobs, id.String())
}

// giveAll makes a tree that of another user, who can get there.
func giveAll(t *testing.T, dir string, uid int) {
	t.Helper()
	if uid == os.Geteuid() {
		return
	}
	if err := os.Chmod(filepath.Dir(dir), 0o711); err != nil { //nolint:gosec // he has to get through
		t.Fatal(err)
	}
	err := filepath.WalkDir(dir, func(p string, _ os.DirEntry, err error) error {
		if err == nil {
			err = os.Lchown(p, uid, uid)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func wantJournals(t *testing.T, dir string, want int) {
	t.Helper()
	if left, err := filepath.Glob(filepath.Join(dir, journal.PlacePrefix+"*")); err != nil || len(left) != want {
		t.Errorf("journals: %q, %v; want %d", left, err, want)
	}
}
