package outside

import (
	"os"
	"path"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Appenders has the files for which this process has looked for other jobs that append to them. It is safe for
// concurrent use.
type Appenders struct {
	met      sync.Map
	meetings atomic.Int32
}

// meet lets jobs that append to one file know of each other, if their journals are side by side or
// beside the file. Marks that cannot be made cost no data: a rollback then sets the lines aside.
func (a *Appenders) meet(v *store.Volume, name string) {
	id := string(vfs.HandleID([]byte(name)))
	if _, met := a.met.LoadOrStore(id, true); met || unix.Symlinkat("-", v.Place.FD, outsideAppends+id) != nil || a.meetings.Add(1) > 64 { // each costs a listing
		return
	}
	for _, dir := range []string{path.Dir(v.Place.Path), path.Dir(name)} {
		all, _ := vfs.List(unix.AT_FDCWD, dir)
		for _, entry := range all {
			place := path.Join(dir, entry)
			if !strings.HasPrefix(entry, store.PlacePrefix) || place == v.Place.Path {
				continue
			}
			if _, err := os.Lstat(path.Join(place, outsideAppends+id)); err != nil {
				continue
			}
			_ = unix.Symlink("-", path.Join(place, outsideShared+id))
			if store.AlsoCovers(place, "/") { // it runs
				_ = unix.Symlinkat("-", v.Place.FD, outsideShared+id)
			}
		}
	}
}
