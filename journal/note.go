package journal

import (
	"errors"
	"slices"

	"golang.org/x/sys/unix"
)

// Change is what a program is about to do by itself.
type Change int

// The kinds of change. If in doubt, note the one further down the list.
const (
	Attributes Change = iota // mode, owner, times, extended attributes; what is added at a file's end
	Naming                   // make a name that is free, or move a file away from it
	Contents                 // change what is in a file, or cut it
	Removal                  // take a name from a file, or put another file there
)

// announcedWrite is Attributes for a write, which leaves the permissions alone.
const announcedWrite = Attributes - 1

// Note records the state of a name and its file, for a change that the caller makes itself or lets
// the program make: bind(2) creates a name, too. Symbolic links are followed for changes to a file,
// but not for changes to names. Another process may come between the record and the change, so
// prefer the call's own method where Journal has one.
//
// Expected errors: ErrOutside, and those of a look-up.
func (j *Journal) Note(at At, c Change) error {
	find := j.spot
	switch c {
	case Contents:
		find = func(at At) (*spot, error) { return j.openSpot(at, unix.O_CREAT) }
	case Attributes:
		find = func(at At) (*spot, error) { return j.target(at, true) }
	case Naming, Removal:
	}
	return retry(func() error {
		s, err := find(at)
		if err != nil {
			return err
		}
		return s.change(func(e *epoch, s *spot) error {
			if f, _ := look(s.dir.fd, s.name); f.id == nothing || c == Naming || c == Removal {
				e.untrack() // which file will have the name is not known
			}
			return e.noteChange(s, c)
		})
	})
}

// NoteFile records the state of the file behind a descriptor, for a call on the descriptor that the
// program makes itself: ftruncate, fallocate, fchmod, fchown, futimens, fsetxattr.
func (j *Journal) NoteFile(fd int, c Change) error {
	err := j.noteOpen(j.spotOf, fd, c)
	if c == Contents && errors.Is(err, ErrOutside) {
		name, _ := pathOf(fd) // without one it is no log
		noteLog(j, name)
	}
	return err
}

// noteNamed notes the attributes of a file whose writes are announced, if it has a name. One without
// was noted when it was opened, or at the epoch, unless it is new. A record would make a new file
// seem old, though other nodes keep nothing of it. A deferred file is known to be old.
func (j *Journal) noteNamed(fd int, deferred bool) error {
	return j.noteOpen(func(fd int) (*spot, error) {
		s, err := j.spotOf(fd)
		if err == nil && s.name == "" && !deferred {
			s.close()
			return nil, ErrOutside
		}
		return s, err
	}, fd, announcedWrite)
}

func (j *Journal) noteOpen(find func(fd int) (*spot, error), fd int, c Change) error {
	return retry(func() error {
		s, err := find(fd)
		if err != nil {
			return err
		}
		want, err := look(fd, "")
		if err != nil {
			s.close()
			return err
		}
		if s.v != nil && c == Contents {
			if s.v.holds(want.id) > 0 {
				s.v.noteFormer(&spot{dir: folder{fd: fd, id: want.id, path: s.path()}})
			}
			if below(s.path(), s.v.place.path) {
				s.close()
				return nil
			}
		}
		return s.change(func(e *epoch, s *spot) error {
			if f, err := look(s.dir.fd, s.name); err != nil || f.id != want.id {
				return errors.Join(err, errMoved)
			}
			return e.noteChange(s, c)
		})
	})
}

func (e *epoch) noteChange(s *spot, c Change) error {
	e.keepName(s)
	f, ok := e.ofEpoch(s)
	if s.v.logWritten(s.path()); c <= Attributes {
		e.changing(s, f)
	} else { // the program may open it
		e.loseSight(s, f)
	}
	if !ok {
		return nil
	}
	if c != announcedWrite {
		e.changingPermissions(f.id)
	}
	switch c {
	case Contents:
		return e.keepContents(s, f, e.v.j.cfg.Largest)
	case Removal:
		if !f.is(unix.S_IFDIR) && e.isLast(f) && !e.canBeMade(f) {
			if err := e.v.j.disk.link(s.dir.fd, s.name, e.dir.fd, record(files, f.id)); err != nil && err != unix.EEXIST {
				e.lose(f.id, s.path(), err)
			}
		}
	case Attributes, Naming:
	}
	return nil
}

// noteFormer keeps the contents of an open file in the newest epoch that has a record of it. The
// file has lost its last name or was moved outside, and a rollback brings it back.
func (v *volume) noteFormer(s *spot) {
	v.j.mu.RLock()
	defer v.j.mu.RUnlock()
	var e *epoch
	var late *copyFirst
	_ = v.apart(func(*epoch) error {
		all, err := v.epochs()
		for _, n := range slices.Backward(all) {
			if v.remote {
				_, _ = fresh(v.place.fd, epochName(n)+"/"+inodes)
			}
			if id, _, err := identify(v.place.fd, epochName(n)+"/"+record(inodes, s.dir.id)); err != nil || id == nothing {
				continue
			}
			if e, err = v.open(n); err == nil && !errors.As(e.keepAll(s), &late) {
				e.close()
			}
			break
		}
		return err
	})
	if late != nil {
		e.copyLate(late)
	}
}
