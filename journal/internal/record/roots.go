package record

import (
	"cmp"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/finddir"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// The user may rename a covered directory, which a running job does not notice. A root keeps the path that it
// had at first, beside which the journals stay; its descriptor says where it is.

// RootIDs returns the IDs that the covered directory at a path has had.
func (c Config) RootIDs(dir string) (ids []vfs.ID) {
	place := path.Join(path.Dir(dir), PlacePrefix+c.Key)
	all, _ := os.ReadDir(place) // there may be no journals yet
	for _, e := range all {
		if id, ok := strings.CutPrefix(e.Name(), store.RootPrefix); ok {
			if to, err := os.Readlink(path.Join(place, e.Name())); err == nil && to == dir {
				ids = append(ids, vfs.ID(id))
			}
		}
	}
	return ids
}

// OpenRoot opens a covered directory, also if it was renamed since the journals were first opened.
func (c Config) OpenRoot(name string) (vfs.Dir, error) {
	r, err := vfs.OpenDir(unix.AT_FDCWD, name)
	first := cmp.Or(r.Path, name)
	ids := c.RootIDs(first)
	if len(ids) == 0 || slices.Contains(ids, r.ID) {
		return r, err
	}
	now := finddir.Near("", first, func(dir string) bool {
		id, _, err := vfs.Identify(unix.AT_FDCWD, dir)
		return err == nil && slices.Contains(ids, id)
	})
	if now == "" {
		return r, err
	}
	r.Close()
	r, err = vfs.OpenDir(unix.AT_FDCWD, now)
	r.Path = first
	return r, err
}
