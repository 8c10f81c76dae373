package solo

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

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
			u := &undo{files: files, none: witness.ErrNone}
			if seen {
				n, err := StartNamespace(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				defer func() { _ = n.Close() }()
				if u = watch(t.Context(), n, files, ""); u.none != nil {
					t.Fatal(u.none)
				}
			}
			notes, err := u.back(t.Context(), 1)
			if err != nil || len(notes) != 1 || u.undone(file) {
				t.Errorf("notes %q, error %v", notes, err)
			}
			if seen != (u.none == nil) {
				t.Errorf("from the next checkpoint on: %v", u.none)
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
	w := findWay(covered{Files: files}, "seek")
	defer func() { _ = w.close() }()
	if err := errors.Join(w.none, w.undo(t.Context())); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
}
