package store

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// AsideDir returns the directory in which rollbacks set data aside, for the job with a key and a place.
func AsideDir(key, place string) string {
	return filepath.Join(filepath.Dir(place), aside.Prefix+key)
}

// AsideStore returns the store for the data that a rollback discards on the volume.
func (v *Volume) AsideStore() *aside.Store {
	return &aside.Store{Dir: AsideDir(v.Key, v.Place.Path), Limit: v.AsideLimit, Room: v.Space.admitCopy}
}

// CopyChanged sets aside a copy of a file that stays, as the resumed job may overwrite it. It returns the end
// of a note. A copy that the user has asked for has no budget, and must succeed.
func CopyChanged(asides *aside.Store, name string, asked bool) (string, error) {
	if st, err := os.Lstat(name); vfs.Absent(err) || err == nil && !st.Mode().IsRegular() {
		return "", nil
	}
	c := aside.Change{Path: name, Writer: aside.Other, Do: func() error { return nil }}
	if asked {
		c.Writer = aside.Overruled
	}
	out, err := asides.Apply(c)
	switch {
	case out.Item != nil:
		return "; should the job overwrite it, `lam aside` has a copy", err
	case aside.LacksRoom(out.Unkept):
		return "", out.Unkept
	case out.Unkept != nil:
		return fmt.Sprintf("; the job may overwrite it, and no copy was set aside (%v)", out.Unkept), err
	}
	return "", err
}
