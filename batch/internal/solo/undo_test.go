package solo

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
)

// noted is a directory with a journal of epoch 2, since which its file was removed.
func noted(t *testing.T) (files journal.Config, file string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "work")
	file = filepath.Join(dir, "file")
	files = journal.Config{Dirs: []string{dir}, Key: "test"}
	if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(file, []byte("text"), 0o600)); err != nil {
		t.Fatal(err)
	}
	j, err := journal.Open(files)
	if err != nil {
		t.Fatal(err)
	}
	_, err = j.Begin(t.Context(), 2, 0, nil)
	if err = errors.Join(err, j.Unlink(journal.At{Dir: unix.AT_FDCWD, Name: file}, 0), j.Close()); err != nil {
		t.Fatal(err)
	}
	return files, file
}

// TestNotUndone has runs go on whose files do not go back: the journal is not true any more.
func TestNotUndone(t *testing.T) {
	for name, seen := range map[string]bool{"no witness": false, "unknown epoch": true} {
		t.Run(name, func(t *testing.T) {
			files, file := noted(t)
			d := &undo.Driver{Files: files, Witness: undo.Absent(witness.ErrNone)}
			if seen {
				n, err := StartNamespace(t.Context(), sandbox.Spec{})
				if err != nil {
					t.Fatal(err)
				}
				defer func() { _ = n.Close() }()
				var none error
				if d, none, err = watch(t.Context(), n, files, nil, ""); none != nil || err != nil {
					t.Fatal(none, err)
				}
			}
			notes, err := d.RollBack(t.Context(), undo.Target{Epoch: 1, Claim: "test"})
			if err = errors.Join(err, d.Invalidate(t.Context())); err != nil || len(job.Findings(job.FilesUndo, notes)) != 1 || d.Undone(file) {
				t.Errorf("notes %q, error %v", notes, err)
			}
			j, err := journal.Find(files)
			if errors.Is(err, fs.ErrNotExist) && !seen {
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if j.Has(2) {
				t.Error("the old journal would be played")
			}
			_ = j.Close()
		})
	}
}

// TestFilesStayHalfBack restarts with files as they are, after a restart that was killed while
// it put them back.
func TestFilesStayHalfBack(t *testing.T) {
	files, file := noted(t)
	if err := os.Truncate(filepath.Join(filepath.Dir(filepath.Dir(file)), journal.PlacePrefix+files.Key, "playing"), 2); err != nil {
		t.Fatal(err)
	}
	d, err := undo.Find(files, "")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = d.Close() }()
	if _, err := d.Play(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
}
