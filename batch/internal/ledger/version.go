package ledger

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/journal"
)

// ledgerFormat is the version of calls.json and step.json, and of the copies of output beside them.
const ledgerFormat statefile.Format = 1

// checkVersions refuses the directory of a job if a newer release wrote one of its records, or a
// journal that they name. It changes nothing. Damaged records are reported where they are needed.
//
// Expected errors: statefile.ErrNewer; those of listing dir.
func checkVersions(dir string) error {
	if err := ledgerFormat.CheckFile(filepath.Join(dir, CallsName)); errors.Is(err, statefile.ErrNewer) {
		return err
	}
	steps, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("directory for checkpoints: %w", err)
	}
	for _, step := range steps {
		var r Record
		if err := ReadJSON(filepath.Join(dir, step.Name(), RecordName), &r); errors.Is(err, statefile.ErrNewer) {
			return err
		}
		if err := journal.CheckVersion(r.Files); err != nil {
			return err
		}
	}
	return nil
}
