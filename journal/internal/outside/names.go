package outside

import (
	"crypto/rand"
	"fmt"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// removeNewName removes an empty directory, a symbolic link or a FIFO that the job has made outside of its
// directories, unless it must be kept. It names a directory that stays where the job has moved it: the repeated
// rename would fail, or move into it.
func (l Logs) removeNewName(f *loggedFile, asides *aside.Store, keep bool) ([]job.Note, error) {
	name := string(f.now.Path)
	now, _ := vfs.Look(unix.AT_FDCWD, name) // else it is of no kind
	if !now.Is(unix.S_IFDIR) && !now.Is(unix.S_IFLNK) && !now.Is(unix.S_IFIFO) {
		return nil, nil
	}
	if !keep && !f.changedSinceStop() {
		if _, err := asides.Apply(aside.Change{Path: name, Writer: aside.Job, Do: func() error { return os.Remove(name) }}); err == nil {
			return nil, nil
		}
	}
	switch {
	case !now.Is(unix.S_IFDIR):
		return nil, nil
	case f.madeAs != name && !l.inTempDir(name):
		return []job.Note{job.Notef(job.NoteFile, "%s was renamed to %s after the checkpoint, and is not rolled back: cover it with --files-dir", f.madeAs, name)}, nil
	}
	return nil, l.v.MarkLeftover(now.ID)
}

// restoreLink brings back a symbolic link that the job has removed or pointed elsewhere, and reports whether
// nothing is left to do.
func (f *loggedFile) restoreLink(asides *aside.Store) bool {
	name := string(f.now.Path)
	if f.link == nil || f.moved || f.named() || f.changedSinceStop() {
		return false
	}
	if f.now.File.ID == "" {
		return !f.made && os.Symlink(string(f.link), name) == nil
	}
	tmp := path.Join(path.Dir(name), store.PlacePrefix+rand.Text())
	if _, err := os.Readlink(name); err != nil || !f.made || f.madeAs == "" || os.Symlink(string(f.link), tmp) != nil {
		return false
	}
	defer func() { _ = os.Remove(tmp) }()
	_, err := asides.Apply(aside.Change{Path: name, Writer: aside.Job, Do: func() error { return os.Rename(tmp, name) }})
	return err == nil
}

// recheckDirs is recheck for the directories on file servers in which a rollback may restore or remove the
// names of outside files.
func (l Logs) recheckDirs(files []*loggedFile) (notes []job.Note) {
	done := map[string]bool{}
	for _, f := range files {
		dir := path.Dir(string(f.now.Path))
		if f.now.Boot != "" || !f.replaced && !f.made || done[dir] {
			continue
		}
		done[dir] = true
		if err := l.v.Recheck(dir); err != nil {
			notes = append(notes, job.Notef(job.NoteFile, "%v", err))
		}
	}
	return notes
}

// MakeWay precedes an exclusive creation, and reports whether the name is free. It removes what a rollback of format 1
// has left of the same creation: the job would take its own file for somebody else's lock or result.
func MakeWay(v *store.Volume, name string) bool {
	if _, err := os.Lstat(name); err != nil {
		return true
	}
	mark := outsideCreated + string(vfs.HandleID([]byte(name)))
	was, err := vfs.ReadLink(v.Place.FD, mark)
	if err != nil || unix.Unlinkat(v.Place.FD, mark, 0) != nil || was != fmt.Sprint(examine(name).File) {
		return false
	}
	_, err = v.AsideStore().Apply(aside.Change{Path: name, Removes: true, Do: func() error { return unix.Unlink(name) }})
	return err == nil
}
