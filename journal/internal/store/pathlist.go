package store

import (
	"crypto/rand"
	"os"
	"path"
	"strings"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// WritePaths stores a list of this node in an epoch of the first journal. Each path ends with a NUL. A list that cannot
// be stored can only make a restart refuse.
func (all Volumes) WritePaths(n job.Epoch, prefix string, paths []string) {
	if len(paths) == 0 {
		return
	}
	if f, err := all[0].Disk.Create(all[0].Place.FD, path.Join(EpochName(n), prefix+rand.Text()), 0); err == nil {
		_, _ = f.WriteString(strings.Join(paths, "\x00") + "\x00")
		_ = f.Close()
	}
}

// ReadPaths returns the paths in the lists of all nodes, from an epoch on. Only the first volume has lists.
func (v *Volume) ReadPaths(from job.Epoch, prefix string) map[string]bool {
	paths := map[string]bool{}
	all, _ := v.Epochs() // as in WritePaths
	for _, n := range all {
		entries, _ := vfs.List(v.Place.FD, EpochName(n))
		for _, entry := range entries {
			if n < from || !strings.HasPrefix(entry, prefix) {
				continue
			}
			text, _ := os.ReadFile(vfs.PathIn(v.Place.FD, path.Join(EpochName(n), entry)))
			names := strings.Split(string(text), "\x00")
			for _, name := range names[:len(names)-1] {
				paths[name] = true
			}
		}
	}
	return paths
}

// ImagedPrefix begins the name of a node's list of the files in followed trees that its image holds, too, for WritePaths.
const ImagedPrefix = "imaged-"
