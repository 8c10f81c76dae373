package playback

import (
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Touched reports whether the playback of an epoch may change what a path leads to. The job may run meanwhile.
func (r Rollback) Touched(n job.Epoch, name string) bool {
	e, err := r.v.Open(n)
	if err != nil {
		return true
	}
	defer e.Close()
	read := func(key string) (string, bool) {
		text, ok, err := e.Table.Get(key)
		return text, ok || err != nil
	}
	anywhere := r.v.At(unix.AT_FDCWD)
	if f, _ := anywhere.Look(name); f.Is(unix.S_IFREG) { // it may have been changed under another name
		if _, noted := read(store.Record(store.Inodes, f.ID)); noted && !e.OnlyRead(f.ID) {
			return true
		}
	}
	for ; name != path.Dir(name); name = path.Dir(name) {
		dir, mount, err := anywhere.Identify(path.Dir(name))
		if err != nil || !r.v.Reaches(mount) {
			continue // the record is further up
		}
		was, noted := read(store.NameRecord(store.Names, dir, path.Base(name)))
		if is, _, _ := anywhere.Identify(name); noted && is != vfs.ID(was) && !e.OnlyRead(vfs.ID(was)) {
			return true
		}
	}
	return false
}
