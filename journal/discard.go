package journal

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/kernel/filesys"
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
	say("%s was moved to %s/%s by somebody else and stays there; the job resumes with a copy under the old name", p.pathOf(id), d.path, name)
	f, err := d.look(name)
	if err == nil && f.stamp().Size >= p.inodes[id].size {
		err = p.e.keepContents(&spot{dir: d, name: name, file: f})
	}
	return err
}

func (p *player) change(d folder, name string, id fileID, do func() error) aside.Change {
	return aside.Change{Path: cmp.Or(p.plan.paths[id], path.Join(d.path, name)), File: in(d.fd, name), Writer: p.plan.writers[id], Do: do}
}

// takeAway moves a file into the journal. A new one is deleted from there, with all that is in it.
func (p *player) takeAway(d folder, name string, f file) error {
	move := func() error { return p.moveIn(d, name, f) }
	if _, old := p.inodes[f.id]; old || isSilly(name) {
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
		switch _, old := p.inodes[f.id]; {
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
		err := p.restoreContents(d, name, id, a)
		if isFull(err) {
			if err = p.removeNew(); err == nil {
				err = p.restoreContents(d, name, id, a)
			}
		}
		return err
	})
	if c.Writer == aside.Unknown {
		if c.Ranges, err = p.discarded(c.File, id, a.size); errors.Is(err, unix.EACCES) {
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

// discarded returns the parts of a file that restoreContents will overwrite or cut off.
func (p *player) discarded(name string, id fileID, size int64) (parts []aside.Range, err error) {
	var st unix.Stat_t
	if err := unix.Stat(name, &st); err != nil {
		return nil, err
	}
	add := func(at, end int64) {
		if n := len(parts); n > 0 && parts[n-1].End == at {
			parts[n-1].End = end
		} else {
			parts = append(parts, aside.Range{At: at, End: end})
		}
	}
	common := min(size, st.Size)
	switch copied, inBlocks := p.e.has(record(contents, id)), p.e.hasBlocks(id); {
	case copied && inBlocks:
		add(0, common)
	case copied:
		err = p.differing(name, id, common, add)
	case inBlocks:
		err = p.keptBlocks(id, common, add)
	}
	if len(parts) > 0 && st.Size <= wholeUpTo {
		return []aside.Range{{End: st.Size}}, err
	}
	if st.Size > size {
		add(size, st.Size)
	}
	return parts, err
}

// differing calls add for the parts of a file that are not as in its copy.
func (p *player) differing(name string, id fileID, size int64, add func(at, end int64)) error {
	var both [2]*os.File
	for i, name := range []string{name, in(p.e.dir.fd, record(contents, id))} {
		f, err := p.disk.openToRead(name)
		if err != nil {
			return err
		}
		defer f.Close()
		p.e.v.forgetContents(f)
		both[i] = f
	}
	step := min(size, 64<<10)
	is, was := make([]byte, step), make([]byte, step)
	return filesys.EachExtent(int(both[0].Fd()), 0, size, func(at, end int64) error {
		for ; at < end; at += step {
			n := min(step, end-at)
			if err := cmp.Or(p.ctx.Err(), readPadded(both[0], is[:n], at), readPadded(both[1], was[:n], at)); err != nil {
				return err
			}
			if !bytes.Equal(is[:n], was[:n]) {
				add(at, at+n)
			}
		}
		return nil
	})
}

// keptBlocks calls add for the blocks of a file that the job has written to.
func (p *player) keptBlocks(id fileID, size int64, add func(at, end int64)) error {
	f, err := p.disk.openToRead(in(p.e.dir.fd, record(blocks, id)))
	if err != nil {
		return err
	}
	defer f.Close()
	p.e.v.forgetContents(f)
	s := store{f, p.e.v.j.cfg.Block}
	for i := int64(0); i*s.block < size; {
		marks, err := s.marks(i, (size-1)/s.block+1)
		if err != nil {
			return err
		}
		for _, m := range marks {
			if i++; m != unchanged {
				add((i-1)*s.block, min(i*s.block, size))
			}
		}
	}
	return nil
}
