package playback

import (
	"cmp"
	"errors"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Playback discards data in two ways, and both end in plan.apply: it removes a file that is newer than the
// epoch, and it puts the former contents of a file back.

// wholeUpTo is the size up to which all of a file is set aside when parts of it are overwritten: they
// are of little use without the rest.
const wholeUpTo = 16 << 20

// leaves reports whether somebody else has changed or moved a file, so that its contents must stay.
func (p *player) leaves(id vfs.ID) bool { return p.plan.writers[id] == aside.Other }

// leaveMoved leaves a file where somebody else has moved it. The job's name gets a copy.
func (p *player) leaveMoved(d vfs.Dir, name string, id vfs.ID) error {
	say := p.note
	if planner.IsChoice(p.plan.on) && p.e.HasAll(id) { // the user has chosen, and the copy is true
		say = p.inform
	}
	say("%s was moved to %s/%s by somebody else and stays there; the job resumes with a copy under the old name", p.index.PathOf(id), d.Path, name)
	f, err := d.Look(name)
	if err == nil && f.Stamp().Size >= p.index.Inodes[id].Size {
		err = p.e.KeepContents(&vfs.Entry{Dir: d, Name: name, File: f})
	}
	return err
}

func (p *player) change(d vfs.Dir, name string, id vfs.ID, do func() error) aside.Change {
	return aside.Change{Path: cmp.Or(p.plan.paths[id], path.Join(d.Path, name)), File: vfs.PathIn(d.FD, name), Writer: p.plan.writers[id], Do: do}
}

// takeAway moves a file into the journal. A new one is deleted from there, with all that is in it.
func (p *player) takeAway(d vfs.Dir, name string, f vfs.File) error {
	move := func() error { return p.moveIn(d, name, f) }
	if _, old := p.index.Inodes[f.ID]; old || vfs.IsSilly(name) {
		return move()
	}
	if f.Is(unix.S_IFREG) {
		c := p.change(d, name, f.ID, move)
		if c.Removes = f.Last() || p.e.Volume.Holds(f.ID) == 0; !c.Removes { // an older epoch gives it back: it must gain no name
			c.Do = func() error { return p.disk.Unlink(d.FD, name) }
		}
		return p.plan.apply(c)
	}
	if f.Is(unix.S_IFDIR) {
		if err := p.within(d, name, p.takeDoubtful); err != nil {
			return err
		}
	}
	return move()
}

// takeDoubtful takes the files out of a new directory that may not be the job's alone.
func (p *player) takeDoubtful(d vfs.Dir) error {
	if unix.Faccessat(d.FD, ".", unix.W_OK, unix.AT_EACCESS) != nil {
		_ = p.disk.Chmod(unix.AT_FDCWD, procfs.OwnFD(d.FD), 0o700) // else the next step reports the error
	}
	return p.eachNew(d, func(name string, f vfs.File, _ bool) error {
		switch _, old := p.index.Inodes[f.ID]; {
		case old, vfs.IsSilly(name):
		case f.Is(unix.S_IFDIR):
			return p.within(d, name, p.takeDoubtful)
		case f.Is(unix.S_IFREG) && p.plan.writers[f.ID] != aside.Job:
			return p.takeAway(d, name, f)
		}
		return nil
	})
}

// rollBackContents gives a file the contents of the epoch.
func (p *player) rollBackContents(d vfs.Dir, name string, id vfs.ID, a store.Attributes) (err error) {
	c := p.change(d, name, id, func() error {
		err := p.saved.restoreContents(d, name, id, a)
		if vfs.IsFull(err) {
			if err = p.removeNew(); err == nil {
				err = p.saved.restoreContents(d, name, id, a)
			}
		}
		return err
	})
	if c.Writer == aside.Unknown {
		if c.Ranges, err = p.saved.discarded(c.File, id, a.Size); errors.Is(err, unix.EACCES) {
			c.Ranges = nil // the store says that it cannot read the file
		} else if err != nil {
			return err
		} else if len(c.Ranges) == 0 {
			c.Writer = aside.Job
		} else {
			c.Frees = max(0, c.Ranges[len(c.Ranges)-1].End-a.Size)
		}
	}
	if p.plan.writers[id] != aside.Unknown { // what an older epoch undoes is other data
		delete(p.plan.writers, id)
	}
	if err = p.plan.apply(c); aside.LacksRoom(err) && p.removeNew() == nil {
		return p.plan.apply(c)
	}
	return err
}
