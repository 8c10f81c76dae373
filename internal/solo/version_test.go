package solo

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/internal/check/formattest"
	"github.com/lampause/lampause/internal/progtest"
	"github.com/lampause/lampause/journal"
)

// A program is not restarted without its journal because that is of a newer version.
func TestJournalVersion(t *testing.T) {
	files, _ := noted(t)
	top := filepath.Dir(files.Dirs[0])
	place := filepath.Join(top, journal.PlacePrefix+files.Key)
	state, err := json.Marshal(covered{Files: files, Epoch: 2})
	formattest.Must(t, err, os.Remove(place+"/version"), os.Symlink("99", place+"/version"))
	before := progtest.Tree(t, top)
	_, _, err = again(t.Context(), state, "undo")
	formattest.Names(t, err, place)

	n, err := StartNamespace(t.Context())
	formattest.Must(t, err)
	defer func() { _ = n.Close() }()
	_, err = watch(t.Context(), n, files, "").back(t.Context(), 2)
	formattest.Names(t, err, place)
	if after := progtest.Tree(t, top); after != before {
		t.Errorf("changed:%s", progtest.Difference(before, after))
	}
}
