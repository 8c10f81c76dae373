package journal

import (
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
)

// A resumed job repeats its mkdir, symlink and mkfifo. If the name is still there, it fails with EEXIST or takes
// the next free name. So a rollback removes such names, and where a directory has to stay, the repeated
// mkdir succeeds.

// leftover and an ID name a link beside the epochs: abandoned work has made that directory.
const leftover = "leftover-"

func (v *volume) markLeftover(id fileID) error {
	if err := v.j.disk.symlink("-", v.place.fd, leftover+string(id)); !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}

// markLeftover leaves out a directory in which the job has made nothing: another job may have made it since,
// as its lock.
func (p *player) markLeftover(id fileID) error {
	if !p.e.has(record(made, id)) {
		return nil
	}
	return p.e.v.markLeftover(id)
}

// reuseLeftover reports, to one caller, that a rollback has left a directory of the job at a name.
func (j *Journal) reuseLeftover(at At) bool {
	if f, err := look(at.Dir, at.Name); err != nil || !f.is(unix.S_IFDIR) {
		return false
	}
	d, err := openFolder(at.Dir, at.Name)
	if err != nil {
		return false
	}
	defer d.close()
	j.mu.RLock()
	defer j.mu.RUnlock()
	if !slices.ContainsFunc(j.volumes, func(v *volume) bool { return unix.Unlinkat(v.place.fd, leftover+string(d.id), 0) == nil }) {
		return false
	}
	if j.LogsOutside(d.path) { // for the next rollback it is new again
		ev := examineOutside(d.path)
		ev.Op, ev.File = opReplace, outsideState{}
		j.volumes[0].addOutside(ev)
	}
	return true
}

// removeNewName removes an empty directory, a symbolic link or a FIFO that the job has made outside of its
// directories, unless it must be kept.
func (v *volume) removeNewName(f *outsideFile, store *aside.Store, keep func(*outsideFile) bool) error {
	if !f.isNew() {
		return nil
	}
	name := string(f.now.Path)
	now, _ := look(unix.AT_FDCWD, name) // else it is of no kind
	if !now.is(unix.S_IFDIR) && !now.is(unix.S_IFLNK) && !now.is(unix.S_IFIFO) {
		return nil
	}
	if !keep(f) && !f.changedSinceStop() {
		if _, err := store.Apply(aside.Change{Path: name, Writer: aside.Job, Do: func() error { return os.Remove(name) }}); err == nil {
			return nil
		}
	}
	if !now.is(unix.S_IFDIR) {
		return nil
	}
	return v.markLeftover(now.id)
}
