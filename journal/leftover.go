package journal

import (
	"crypto/rand"
	"errors"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/job"
)

// A resumed job repeats its mkdir, symlink and mkfifo. If the name is still there, it fails with EEXIST or takes
// the next free name. So a rollback removes such names, and where a directory has to stay, the repeated
// mkdir succeeds.

// leftover and an ID name a link: abandoned work has made that directory. The link is beside the epochs, and
// moves into the epoch in which the mkdir is repeated.
const leftover = "leftover-"

// markLeftover returns a finding if there is no room for the mark.
func (v *volume) markLeftover(id fileID, name string) ([]job.Note, error) {
	switch err := v.j.disk.symlink("-", v.place.fd, leftover+string(id)); {
	case isFull(err):
		return []job.Note{job.Notef(job.NoteFile, "%s was made after the checkpoint, and is not rolled back: %v", name, err)}, nil
	case errors.Is(err, unix.EEXIST):
		return nil, nil
	default:
		return nil, err
	}
}

// markLeftover leaves out a directory in which the job has made nothing: another job may have made it since,
// as its lock.
func (p *player) markLeftover(id fileID, name string) error {
	if !p.e.has(record(made, id)) {
		return nil
	}
	notes, err := p.e.v.markLeftover(id, name)
	p.plan.notes = append(p.plan.notes, notes...)
	return err
}

// restoreLeftovers gives back the marks that the job has used since the epoch.
func (p *player) restoreLeftovers() error {
	all, err := list(p.e.dir.fd, "")
	for _, mark := range all {
		if err == nil && strings.HasPrefix(mark, leftover) {
			err = p.disk.rename(p.e.dir.fd, mark, p.e.v.place.fd, mark, 0)
		}
	}
	return err
}

// mkdirResult turns EEXIST into success, for one caller, where a rollback has left a directory of the job.
func (j *Journal) mkdirResult(at At, err error) error {
	if !errors.Is(err, unix.EEXIST) {
		return err
	}
	f, _ := look(at.Dir, at.Name) // else it is of no kind
	j.mu.RLock()
	defer j.mu.RUnlock()
	if f.is(unix.S_IFDIR) && slices.ContainsFunc(j.volumes, func(v *volume) bool { return v.takeLeftover(f.id) }) {
		return nil
	}
	return err
}

func (v *volume) takeLeftover(id fileID) bool {
	mark := leftover + string(id)
	if f, err := v.lookFresh(v.place.fd, mark); err != nil || f.id == nothing {
		return false
	}
	return v.apart(func(e *epoch) error {
		if e == nil {
			return unix.Unlinkat(v.place.fd, mark, 0)
		}
		return unix.Renameat(v.place.fd, mark, e.dir.fd, mark)
	}) == nil
}

// MakeOutside follows a Symlink or Mknod that has returned ErrOutside. It makes the call, because only its result
// tells the job's file from that of a rival for the name. name is as for NoteOutside.
//
// Expected errors: ErrOutside, when the program is to make the call itself; those of call.
func (j *Journal) MakeOutside(name string, call func() error) error {
	if !j.LogsOutside(name) {
		return ErrOutside
	}
	err := call()
	if err == nil {
		j.noteScratch(name, opMade, 0)
		j.logOutside(name, outsideEvent{Op: opMade})
	}
	return err
}

// MkdirOutside is MakeOutside for Mkdir.
func (j *Journal) MkdirOutside(at At, name string, mode uint32) error {
	return j.MakeOutside(name, func() error { return j.mkdirResult(at, unix.Mkdirat(at.Dir, at.Name, mode)) })
}

// removeNewName removes an empty directory, a symbolic link or a FIFO that the job has made outside of its
// directories, unless it must be kept. It names a directory that stays where the job has moved it: the repeated
// rename would fail, or move into it.
func (v *volume) removeNewName(f *outsideFile, store *aside.Store, keep bool) ([]job.Note, error) {
	name := string(f.now.Path)
	now, _ := look(unix.AT_FDCWD, name) // else it is of no kind
	if !now.is(unix.S_IFDIR) && !now.is(unix.S_IFLNK) && !now.is(unix.S_IFIFO) {
		return nil, nil
	}
	if !keep && !f.changedSinceStop() {
		if _, err := store.Apply(aside.Change{Path: name, Writer: aside.Job, Do: func() error { return os.Remove(name) }}); err == nil {
			return nil, nil
		}
	}
	switch {
	case !now.is(unix.S_IFDIR):
		return nil, nil
	case f.madeAs != name && !v.inTempDir(name):
		return []job.Note{job.Notef(job.NoteFile, "%s was renamed to %s after the checkpoint, and is not rolled back: cover it with --files-dir", f.madeAs, name)}, nil
	}
	return v.markLeftover(now.id, name)
}

// restoreLink brings back a symbolic link that the job has removed or pointed elsewhere, and reports whether
// nothing is left to do.
func (f *outsideFile) restoreLink(store *aside.Store) bool {
	name := string(f.now.Path)
	if f.link == nil || f.moved || f.named() || f.changedSinceStop() {
		return false
	}
	if f.now.File.ID == "" {
		return !f.made && os.Symlink(string(f.link), name) == nil
	}
	tmp := path.Join(path.Dir(name), PlacePrefix+rand.Text())
	if _, err := os.Readlink(name); err != nil || !f.made || f.madeAs == "" || os.Symlink(string(f.link), tmp) != nil {
		return false
	}
	defer func() { _ = os.Remove(tmp) }()
	_, err := store.Apply(aside.Change{Path: name, Writer: aside.Job, Do: func() error { return os.Rename(tmp, name) }})
	return err == nil
}
