package record

import (
	"os"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
)

// listImaged follows the beginning of an epoch.
func listImaged(j *Recorder, n job.Epoch, writers []Writer) {
	var trees []string
	for _, v := range j.Volumes {
		trees = append(trees, v.Store.Followed...)
	}
	if len(trees) == 0 {
		return
	}
	var stored []string
	if j.outside.Scratch != nil {
		stored = j.outside.Scratch.List()
	}
	for _, w := range writers { // if the image lacks one of these, the engine refuses the restart
		if name := w.path(); job.Within(name, []string{"/tmp", "/var/tmp", os.TempDir()}) {
			stored = append(stored, name)
		}
	}
	j.Stores.WritePaths(n, store.ImagedPrefix, slices.DeleteFunc(stored, func(name string) bool { return !job.Within(name, trees) || j.Stores.Concerns(name) }))
}
