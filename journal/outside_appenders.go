package journal

import (
	"os"
	"path"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// appenders has the files for which this process has looked for other jobs that append to them. It is safe for
// concurrent use.
type appenders struct {
	met      sync.Map
	meetings atomic.Int32
}

// meet lets jobs that append to one file know of each other, if their journals are side by side or
// beside the file. Marks that cannot be made cost no data: a rollback then sets the lines aside.
func (a *appenders) meet(v *diskVolume, name string) {
	id := string(handleID([]byte(name)))
	if _, met := a.met.LoadOrStore(id, true); met || unix.Symlinkat("-", v.place.fd, outsideAppends+id) != nil || a.meetings.Add(1) > 64 { // each costs a listing
		return
	}
	for _, dir := range []string{path.Dir(v.place.path), path.Dir(name)} {
		all, _ := list(unix.AT_FDCWD, dir)
		for _, entry := range all {
			place := path.Join(dir, entry)
			if !strings.HasPrefix(entry, placePrefix) || place == v.place.path {
				continue
			}
			if _, err := os.Lstat(path.Join(place, outsideAppends+id)); err != nil {
				continue
			}
			_ = unix.Symlink("-", path.Join(place, outsideShared+id))
			if alsoCovers(place, "/") { // it runs
				_ = unix.Symlinkat("-", v.place.fd, outsideShared+id)
			}
		}
	}
}
