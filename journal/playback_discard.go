package journal

import (
	"cmp"
	"errors"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// Playback discards data in two ways, and both end in plan.apply: it removes a file that is newer than the
// epoch, and it puts the former contents of a file back.

// wholeUpTo is the size up to which all of a file is set aside when parts of it are overwritten: they
// are of little use without the rest.
const wholeUpTo = 16 << 20

// leaves reports whether somebody else has changed or moved a file, so that its contents must stay.
func (p *player) leaves(id fileID) bool { return p.plan.writers[id] == aside.Other }

// leaveMoved leaves a file where somebody else has moved it. The job's name gets a copy.
func (p *player) leaveMoved(d folder, name string, id fileID) error {
	say := p.note
	if p.plan.on != job.ConflictLeave && p.e.hasAll(id) { // the user has chosen, and the copy is true
		say = p.inform
	}
	say("%s was moved to %s/%s by somebody else and stays there; the job resumes with a copy under the old name", p.index.pathOf(id), d.path, name)
	f, err := d.look(name)
	if err == nil && f.stamp().Size >= p.index.inodes[id].size {
		err = p.e.keepContents(&dirEntry{dir: d, name: name, file: f})
	}
	return err
}

func (p *player) change(d folder, name string, id fileID, do func() error) aside.Change {
	return aside.Change{Path: cmp.Or(p.plan.paths[id], path.Join(d.path, name)), File: in(d.fd, name), Writer: p.plan.writers[id], Do: do}
}

// takeAway moves a file into the journal. A new one is deleted from there, with all that is in it.
func (p *player) takeAway(d folder, name string, f file) error {
	move := func() error { return p.moveIn(d, name, f) }
	if _, old := p.index.inodes[f.id]; old || isSilly(name) {
		return move()
	}
	if f.is(unix.S_IFREG) {
		c := p.change(d, name, f.id, move)
		if c.Removes = f.last() || p.e.v.holds(f.id) == 0; !c.Removes { // an older epoch gives it back: it must gain no name
			c.Do = func() error { return p.disk.unlink(d.fd, name) }
		}
		return p.plan.apply(c)
	}
	if f.is(unix.S_IFDIR) {
		if err := p.within(d, name, p.takeDoubtful); err != nil {
			return err
		}
	}
	return move()
}

// takeDoubtful takes the files out of a new directory that may not be the job's alone.
func (p *player) takeDoubtful(d folder) error {
	if unix.Faccessat(d.fd, ".", unix.W_OK, unix.AT_EACCESS) != nil {
		_ = p.disk.chmod(unix.AT_FDCWD, procfs.OwnFD(d.fd), 0o700) // else the next step reports the error
	}
	return p.eachNew(d, func(name string, f file, _ bool) error {
		switch _, old := p.index.inodes[f.id]; {
		case old, isSilly(name):
		case f.is(unix.S_IFDIR):
			return p.within(d, name, p.takeDoubtful)
		case f.is(unix.S_IFREG) && p.plan.writers[f.id] != aside.Job:
			return p.takeAway(d, name, f)
		}
		return nil
	})
}

// rollBackContents gives a file the contents of the epoch.
func (p *player) rollBackContents(d folder, name string, id fileID, a attributes) (err error) {
	c := p.change(d, name, id, func() error {
		err := p.saved.restoreContents(d, name, id, a)
		if isFull(err) {
			if err = p.removeNew(); err == nil {
				err = p.saved.restoreContents(d, name, id, a)
			}
		}
		return err
	})
	if c.Writer == aside.Unknown {
		if c.Ranges, err = p.saved.discarded(c.File, id, a.size); errors.Is(err, unix.EACCES) {
			c.Ranges = nil // the store says that it cannot read the file
		} else if err != nil {
			return err
		} else if len(c.Ranges) == 0 {
			c.Writer = aside.Job
		} else {
			c.Frees = max(0, c.Ranges[len(c.Ranges)-1].End-a.size)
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
