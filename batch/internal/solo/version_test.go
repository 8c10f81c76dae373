package solo

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
)

// A program is not restarted without its journal because that is of a newer version.
func TestJournalVersion(t *testing.T) {
	files, _ := noted(t)
	top := filepath.Dir(files.Dirs[0])
	place := filepath.Join(top, journal.PlacePrefix+files.Key)
	state, err := json.Marshal(covered{Files: files, Epoch: 2})
	formattest.Must(t, err, os.Remove(place+"/version"), os.Symlink("99", place+"/version"))
	before := progtest.Tree(t, top)
	_, err = filesAgain(t.Context(), &image.Manifest{PMI: state}, t.TempDir(), &RestartOptions{FileOptions: FileOptions{Files: "undo"}})
	formattest.Names(t, err, place)

	n, err := StartNamespace(t.Context(), sandbox.Spec{})
	formattest.Must(t, err)
	defer func() { _ = n.Close() }()
	_, _, err = rollBackFiles(t.Context(), n, 2, carry.Around{Files: files})
	formattest.Names(t, err, place)
	if after := progtest.Tree(t, top); after != before {
		t.Errorf("changed:%s", progtest.Difference(before, after))
	}
}
