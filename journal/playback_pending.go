package journal

import (
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// touched reports whether the playback of an epoch may change what a path leads to. The job may run meanwhile.
func (r rollback) touched(n job.Epoch, name string) bool {
	e, err := r.v.open(n)
	if err != nil {
		return true
	}
	defer e.close()
	read := func(key string) (string, bool) {
		text, ok, err := e.table.Get(key)
		return text, ok || err != nil
	}
	anywhere := r.v.at(unix.AT_FDCWD)
	if f, _ := anywhere.look(name); f.is(unix.S_IFREG) { // it may have been changed under another name
		if _, noted := read(record(inodes, f.id)); noted && !e.onlyRead(f.id) {
			return true
		}
	}
	for ; name != path.Dir(name); name = path.Dir(name) {
		dir, mount, err := anywhere.identify(path.Dir(name))
		if err != nil || !r.v.reaches(mount) {
			continue // the record is further up
		}
		was, noted := read(nameRecord(names, dir, path.Base(name)))
		if is, _, _ := anywhere.identify(name); noted && is != fileID(was) && !e.onlyRead(fileID(was)) {
			return true
		}
	}
	return false
}
