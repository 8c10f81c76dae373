package journal

import (
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// Pending reports whether a rollback to an epoch may change what a path leads to, because the job has changed
// that file, or a name on the way to it. In doubt it may. Whatever else differs from the epoch is the work of others.
func (j *Journal) Pending(to job.Epoch, name string) bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	for _, v := range j.volumes {
		all, err := v.epochs()
		if err != nil {
			return true
		}
		for _, n := range all {
			if n >= to && v.has(to) && v.touched(epochName(n), name) {
				return true
			}
		}
	}
	return false
}

// touched is Pending for the journal of one epoch.
func (v *volume) touched(journal, name string) bool {
	read := func(rec string) (string, bool) {
		text, err := readLink(v.place.fd, path.Join(journal, rec))
		return text, !vanished(err)
	}
	if f, _ := look(unix.AT_FDCWD, name); f.is(unix.S_IFREG) { // it may have been changed under another name
		if _, noted := read(record(inodes, f.id)); noted {
			return true
		}
	}
	for ; name != path.Dir(name); name = path.Dir(name) {
		dir, mount, err := identify(unix.AT_FDCWD, path.Dir(name))
		if err != nil || mount != v.mount {
			continue // the record is further up
		}
		was, noted := read(nameRecord(dir, path.Base(name)))
		if is, _, _ := identify(unix.AT_FDCWD, name); noted && is != fileID(was) {
			return true
		}
	}
	return false
}
