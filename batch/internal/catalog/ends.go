package catalog

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/lampause/lampause/batch/internal/rerun/shell"
)

// endsName is a directory in the index. It has one for each running script that has finished calls outside of a
// batch system, with an empty file for each name of those.
const endsName = ".ends"

// NoteEnd implements carry.JobList. It also forgets the scripts that have ended.
func (x Index) NoteEnd(lineage []string, names ...string) {
	_ = x.access(func() (err error) { // the call has its result
		top := filepath.Join(string(x), endsName)
		scripts, _ := os.ReadDir(top) // there may be none
		for _, script := range scripts {
			if shell.HasEnded(script.Name()) {
				err = errors.Join(err, os.RemoveAll(filepath.Join(top, script.Name())))
			}
		}
		for _, script := range lineage {
			err = errors.Join(err, os.MkdirAll(filepath.Join(top, script), 0o700))
			for _, name := range names {
				err = errors.Join(err, os.WriteFile(filepath.Join(top, script, name), nil, 0o600))
			}
		}
		return err
	})
}

// FindEnd implements carry.JobList.
func (x Index) FindEnd(lineage []string, name string) string {
	for _, script := range lineage {
		if x.Signed(filepath.Join(endsName, script, name)) {
			return script
		}
	}
	return ""
}
