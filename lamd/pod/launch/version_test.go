package launch

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
)

// A pod does not run without its journal because that is of a newer version.
func TestJournalVersion(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		dir := t.TempDir()
		place := filepath.Join(dir, journal.PlacePrefix+"key")
		formattest.Must(t, os.Mkdir(place, 0o700), os.Symlink("99", place+"/version"))
		p, _ := twoRanks(t, "/bin/true")
		p.cfg.Files = Files{Dirs: []string{dir}, Key: "key"}
		formattest.Names(t, p.Launch(t.Context(), nothing, func(r job.Rank) { t.Errorf("rank %d started", r) }), place)
	})
}
