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
	"github.com/lampause/lampause/journal/internal/call"
)

// A resumed job repeats its mkdir, symlink and mkfifo. If the name is still there, it fails with EEXIST or takes
// the next free name. So a rollback removes such names, and where a directory has to stay, the repeated
// mkdir succeeds.

// leftover and an ID name a link: abandoned work has made that directory. The link is beside the epochs, and
// moves into the epoch in which the mkdir is repeated.
const leftover = "leftover-"

func (v *volume) markLeftover(id fileID) error {
	if err := v.j.disk.symlink("-", v.place.fd, leftover+string(id)); !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}

// markLeftover leaves out a directory that another job may have made since, as its lock.
func (p *player) markLeftover(id fileID) error {
	if !p.e.has(record(made, id)) && p.plan.makers[id] != aside.Job {
		return nil
	}
	return p.e.v.markLeftover(id)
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

// reuseLeftover lets a mkdir succeed, for one caller, where a rollback has left a directory of the job.
func (p *preparation) reuseLeftover(s *spot) bool {
	if p.in.Op == call.Make && p.in.Flags == unix.S_IFDIR && s.file.is(unix.S_IFDIR) && p.j.takeLeftover(s.file.id, p.in.Caller.Commit) {
		p.res.Answered = true
	}
	return p.res.Answered
}

// takeLeftover uses the mark of a directory up, if it has one and commit agrees. The caller holds j.mu.
func (j *Journal) takeLeftover(id fileID, commit func() bool) bool {
	mark := leftover + string(id)
	return slices.ContainsFunc(j.volumes, func(v *volume) bool {
		if !v.mayHaveLeftovers() {
			return false
		}
		if f, err := v.lookFresh(v.place.fd, mark); err != nil || f.id == nothing || !commit() {
			return false
		}
		e := v.current()
		if e == nil {
			return unix.Unlinkat(v.place.fd, mark, 0) == nil
		}
		defer e.close()
		return unix.Renameat(v.place.fd, mark, e.dir.fd, mark) == nil
	})
}

// mayHaveLeftovers reports whether there has been a playback.
func (v *volume) mayHaveLeftovers() bool {
	v.late.mu.Lock()
	defer v.late.mu.Unlock()
	return len(v.late.did.claims) > 0 || v.alone // lam proc plays back in another process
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
	return nil, v.markLeftover(now.id)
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
