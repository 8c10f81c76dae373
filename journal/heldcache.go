package journal

import (
	"path"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/call"
)

// Caches are not rolled back. But tools such as ccache and pip fill a temporary file there, and then rename or remove it.
// If it was open at the epoch, the job cannot resume without it. So the loss of such a name is recorded.

// heldPrefix begins the name of a node's list of these files and their directories, for WritePaths.
const heldPrefix = "held-"

// listHeldCaches follows the beginning of an epoch.
func listHeldCaches(j *Journal, n job.Epoch, writers []Writer) {
	var held []string
	for _, w := range writers {
		for name := w.path(); aside.IsCache(name) && (j.outside.Scratch == nil || !j.outside.Scratch.Temporary(name)); name = path.Dir(name) {
			held = append(held, name)
		}
	}
	j.stores.WritePaths(n, heldPrefix, held)
}

// coverHeldCache reports whether the call removes such a name, which is covered from now on.
func (p *preparation) coverHeldCache() (covers bool) {
	name := p.from.Path()
	if p.in.Op != call.Unlink && p.in.Op != call.Rename || !p.j.cfg.Follow || !aside.IsCache(name) {
		return false
	}
	p.j.volumes[0].inEpoch(func(e *epoch) {
		if e.heldCaches()[name] {
			_, known := p.j.trees.journaled.LoadOrStore(name, true)
			covers = !known
		}
	})
	return covers
}
