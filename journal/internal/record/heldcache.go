package record

import (
	"os"
	"path"
	"slices"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/store"
)

// Caches are not rolled back. But tools such as ccache and pip fill a temporary file there, and then rename or remove it.
// If it was open at the epoch, the job cannot resume without it. So the loss of such a name is recorded.

// heldPrefix begins the name of a node's list of these files and their directories, for WritePaths.
const heldPrefix = "held-"

// listHeldCaches follows the beginning of an epoch.
func listHeldCaches(j *Recorder, n job.Epoch, writers []Writer) {
	var held []string
	for _, w := range writers {
		for name := w.path(); aside.IsCache(name) && (j.outside.Scratch == nil || !j.outside.Scratch.Temporary(name)); name = path.Dir(name) {
			held = append(held, name)
		}
	}
	j.Stores.WritePaths(n, heldPrefix, held)
}

// coverHeldCache reports whether the call removes such a name, which is covered from now on.
func (p *preparation) coverHeldCache() (covers bool) {
	name := p.from.Path()
	if p.in.Op != call.Unlink && p.in.Op != call.Rename || !p.j.Config.Follow || !aside.IsCache(name) {
		return false
	}
	p.j.Volumes[0].InEpoch(func(e *Epoch) {
		if e.heldCaches()[name] {
			_, known := p.j.trees.journaled.LoadOrStore(name, true)
			covers = !known
		}
	})
	return covers
}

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
