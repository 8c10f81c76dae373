package journal

import (
	"crypto/rand"
	"os"
	"path"
	"strings"

	"github.com/lampause/lampause/job"
)

// writePaths stores a list of this node in an epoch of the first journal. Each path ends with a NUL. A list that cannot
// be stored can only make a restart refuse.
func (all diskVolumes) writePaths(n job.Epoch, prefix string, paths []string) {
	if len(paths) == 0 {
		return
	}
	if f, err := all[0].disk.create(all[0].place.fd, path.Join(epochName(n), prefix+rand.Text()), 0); err == nil {
		_, _ = f.WriteString(strings.Join(paths, "\x00") + "\x00")
		_ = f.Close()
	}
}

// readPaths returns the paths in the lists of all nodes, from an epoch on. Only the first volume has lists.
func (v *diskVolume) readPaths(from job.Epoch, prefix string) map[string]bool {
	paths := map[string]bool{}
	all, _ := v.epochs() // as in writePaths
	for _, n := range all {
		entries, _ := list(v.place.fd, epochName(n))
		for _, entry := range entries {
			if n < from || !strings.HasPrefix(entry, prefix) {
				continue
			}
			text, _ := os.ReadFile(in(v.place.fd, path.Join(epochName(n), entry)))
			names := strings.Split(string(text), "\x00")
			for _, name := range names[:len(names)-1] {
				paths[name] = true
			}
		}
	}
	return paths
}

// imagedPrefix begins the name of a node's list of the files in followed trees that its image holds, too, for writePaths.
const imagedPrefix = "imaged-"
