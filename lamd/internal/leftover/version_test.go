package leftover

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/test/formattest"
)

func TestNoteVersions(t *testing.T) {
	state, files := t.TempDir(), journal.Config{Dirs: []string{t.TempDir()}, Key: "key"}
	images, spec := imagesOf(t, state, 1), specOf(files, os.Geteuid())
	root, err := os.OpenRoot(filepath.Dir(images))
	formattest.Must(t, err, Note(images, spec))
	defer func() { _ = root.Close() }()
	formattest.Versions(t, images+suffix, "version", files, func() (journal.Config, error) {
		r, err := read(root, filepath.Base(images)+suffix)
		return r.Files, err
	})
	formattest.Refused(t, images+suffix,
		func() error { return Note(images, spec) },
		func() error { return Remove(t.Context(), images, true) },
		func() error { return RemoveAll(t.Context(), state) },
		func() error { return Leave(state) })
}
