package journal

import (
	"cmp"
	"errors"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/finddir"
	"github.com/lampause/lampause/job"
)

// The user may rename a covered directory, which a running job does not notice. A root keeps the path that it
// had at first, beside which the journals stay; its descriptor says where it is.

// rootIDs returns the IDs that the covered directory at a path has had.
func (c Config) rootIDs(dir string) (ids []fileID) {
	place := path.Join(path.Dir(dir), PlacePrefix+c.Key)
	all, _ := os.ReadDir(place) // there may be no journals yet
	for _, e := range all {
		if id, ok := strings.CutPrefix(e.Name(), root); ok {
			if to, err := os.Readlink(path.Join(place, e.Name())); err == nil && to == dir {
				ids = append(ids, fileID(id))
			}
		}
	}
	return ids
}

// openRoot opens a covered directory, also if it was renamed since the journals were first opened.
func (c Config) openRoot(name string) (folder, error) {
	r, err := openFolder(unix.AT_FDCWD, name)
	first := cmp.Or(r.path, name)
	ids := c.rootIDs(first)
	if len(ids) == 0 || slices.Contains(ids, r.id) {
		return r, err
	}
	now := finddir.Near("", first, func(dir string) bool {
		id, _, err := identify(unix.AT_FDCWD, dir)
		return err == nil && slices.Contains(ids, id)
	})
	if now == "" {
		return r, err
	}
	r.close()
	r, err = openFolder(unix.AT_FDCWD, now)
	r.path = first
	return r, err
}

// LostDirs lists the covered directories that have journals, and cannot be found.
func LostDirs(c Config) (lost []job.Conflict) {
	for _, name := range c.Dirs {
		r, err := c.openRoot(name)
		if r.close(); absent(err) && len(c.rootIDs(name)) > 0 {
			lost = append(lost, job.Conflict{Path: name, What: wasRemoved + ": give it this name again"})
		}
	}
	return lost
}

// RestoredDirs returns the directories whose files a rollback restores. One that was renamed has both paths.
func RestoredDirs(c Config) (dirs []string) {
	for _, name := range c.Dirs {
		r, _ := c.openRoot(name) // a playback may be moving it
		if !errors.Is(tellsApart(r), errOverlay) {
			dirs = append(dirs, name)
			if now, err := pathOf(r.fd); err == nil && now != r.path {
				dirs = append(dirs, now)
			}
		}
		r.close()
	}
	return dirs
}
