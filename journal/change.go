package journal

import "golang.org/x/sys/unix"

// at makes a call that acts on a name, without following its last component. before notes what is
// there, or makes the change itself in a better way and returns true.
func (j *Journal) at(at At, before func(e *epoch, s *spot) bool, call func(dir int, name string) error) error {
	return resolved(j, func() (*spot, error) { return j.spot(at) }, func(s *spot) error {
		return s.change(func(e *epoch, s *spot) error {
			if e.keepName(s); before != nil && before(e, s) {
				return nil
			}
			return call(s.dir.fd, s.call)
		})
	}, func() error { return call(at.Dir, at.Name) })
}

// change runs do as a change on the spot's volume, and closes the spot.
func (s *spot) change(do func(e *epoch, s *spot) error) error {
	defer s.close()
	if s.v == nil {
		return ErrOutside
	}
	return s.v.change(func(e *epoch) error { return do(e, s) }, s)
}

// Mkdir is mkdirat(2).
func (j *Journal) Mkdir(at At, mode uint32) error {
	return j.mkdirResult(at, j.at(at, nil, func(dir int, name string) error { return unix.Mkdirat(dir, name, mode) }))
}

// Mknod is mknodat(2).
func (j *Journal) Mknod(at At, mode uint32, dev int) error {
	return j.at(at, nil, func(dir int, name string) error { return unix.Mknodat(dir, name, mode, dev) })
}

// Symlink is symlinkat(2).
func (j *Journal) Symlink(target string, at At) error {
	return j.at(at, func(_ *epoch, s *spot) bool {
		s.v.writeLog().Wrote(s.path())
		return false
	}, func(dir int, name string) error { return unix.Symlinkat(target, dir, name) })
}

// Unlink is unlinkat(2), with AT_REMOVEDIR rmdir(2), too.
func (j *Journal) Unlink(at At, flags int) error {
	done := func() {}
	return j.at(at, func(e *epoch, s *spot) bool {
		s.v.writeLog().Removed(s.path())
		done = e.unlinking(s)
		return e.takeAway(s, flags)
	}, func(dir int, name string) error {
		defer func() { done(); done = func() {} }()
		return unix.Unlinkat(dir, name, flags)
	})
}

// takeAway gives a file of the epoch a name in the journal when it loses its last name. It does
// nothing and returns false when the call is harmless or fails. Watchers of the directory must see
// a removal: a rename would be a different event.
func (e *epoch) takeAway(s *spot, flags int) bool {
	f, ok := e.ofEpoch(s)
	if !ok || f.is(unix.S_IFDIR) || flags&unix.AT_REMOVEDIR != 0 || s.call != s.name || !e.isLast(f) {
		return false
	}
	if e.canBeMade(f) {
		if unix.Unlinkat(s.dir.fd, s.name, 0) != nil {
			return false
		}
		e.standIn(f.id)
		return true
	}
	d, kept := e.v.j.disk, record(files, f.id)
	e.v.added.add(f.takes(), 1)
	// An NFS client would silly-rename an open file instead of removing its name.
	if !(e.v.remote && f.last()) && e.v.withRoom(func() error { return d.link(s.dir.fd, s.name, e.dir.fd, kept) }) == nil {
		if unix.Unlinkat(s.dir.fd, s.name, 0) == nil {
			return true
		}
		_ = d.unlink(e.dir.fd, kept)
		return false
	}
	err := e.v.withRoom(func() error { return d.rename(s.dir.fd, s.name, e.dir.fd, kept, 0) })
	if err != nil && err != unix.EACCES && err != unix.EPERM && err != unix.EBUSY && err != unix.EROFS {
		e.loseFile(f.id, s.path(), err)
	}
	return err == nil
}

// ofEpoch returns what a name leads to, and whether that file is one of the epoch. The name has been noted.
func (e *epoch) ofEpoch(s *spot) (file, bool) {
	if e == nil {
		return file{id: nothing}, false
	}
	f, err := look(s.dir.fd, s.name)
	return f, err == nil && f.id != nothing && e.has(record(inodes, f.id))
}

// moveDir moves a file, or a directory that may be protected against changes.
func (d disk) moveDir(from int, old string, f file, to int, name string) error {
	err := d.rename(from, old, to, name, 0)
	if err != unix.EACCES || !f.is(unix.S_IFDIR) || f.st.Mode&0o200 != 0 {
		return err
	}
	if d.chmod(from, old, uint32(f.st.Mode&0o7777|0o700)) != nil {
		return err
	}
	if err = d.rename(from, old, to, name, 0); err != nil {
		_ = d.chmod(from, old, uint32(f.st.Mode&0o7777))
	}
	return err
}

// Rename is renameat2(2).
func (j *Journal) Rename(from, to At, flags uint) error {
	call := func(a, b At) error { return unix.Renameat2(a.Dir, a.Name, b.Dir, b.Name, flags) }
	if flags == unix.RENAME_NOREPLACE && j.hitsOutsideDir(from, to) {
		return unix.EEXIST
	}
	do := func(e *epoch, a, b *spot) error {
		if flags == 0 {
			defer e.unlinking(b)()
			if done, err := e.replace(a, b); done {
				return err
			}
		}
		return call(a.at(), b.at())
	}
	return resolved(j, func() (spots, error) { return j.spots(from, to) }, func(s spots) error {
		if s.from.v == nil && flags&^unix.RENAME_NOREPLACE == 0 && isLog(j, s.from.path()) {
			return moveLog(j, s, flags)
		}
		return s.change(do)
	}, func() error { return call(from, to) })
}

// hitsOutsideDir reports whether a rename leads from a covered file to the name of a directory outside, as mv
// tries before it moves into that. The name must get no record: the directory may be newer than the epoch.
func (j *Journal) hitsOutsideDir(from, to At) bool {
	s, err := j.spots(from, to)
	if err != nil {
		return false
	}
	defer s.close()
	v := s.from.v
	if v == nil || s.to.v != nil || s.from.dir.mount != s.to.dir.mount {
		return false
	}
	source, err := look(s.from.dir.fd, s.from.name)
	target, _ := v.lookFresh(s.to.dir.fd, s.to.name) // else it is of no kind
	return err == nil && source.id != nothing && target.is(unix.S_IFDIR)
}

// replace renames a file over a file of the epoch that thereby loses its last name, and keeps the old file. The
// name always leads to one of the two. done is false when a plain rename is harmless or fails.
func (e *epoch) replace(a, b *spot) (done bool, err error) {
	old, ok := e.ofEpoch(b)
	if !ok || old.is(unix.S_IFDIR) || !e.isLast(old) {
		return false, nil
	}
	f, err := look(a.dir.fd, a.name)
	if err != nil || f.id == nothing || f.id == old.id || f.is(unix.S_IFDIR) {
		return false, nil
	}
	d, kept := e.v.j.disk, record(files, old.id)
	if e.canBeMade(old) {
		if err = unix.Renameat(a.dir.fd, a.call, b.dir.fd, b.call); err == nil {
			e.standIn(old.id)
		}
		return true, err
	}
	e.v.added.add(old.takes(), 1)
	if e.v.withRoom(func() error { return d.link(b.dir.fd, b.name, e.dir.fd, kept) }) == nil {
		if err = unix.Renameat(a.dir.fd, a.call, b.dir.fd, b.call); err != nil {
			_ = d.unlink(e.dir.fd, kept)
		}
		return true, err
	}
	err = d.rename(a.dir.fd, a.call, b.dir.fd, b.call, unix.RENAME_EXCHANGE)
	if err == unix.EINVAL { // not on this file system: the name is free for a moment
		if err := d.rename(b.dir.fd, b.name, e.dir.fd, kept, 0); err != nil {
			e.loseFile(old.id, b.path(), err)
			return false, nil
		}
		if err = unix.Renameat(a.dir.fd, a.call, b.dir.fd, b.call); err != nil {
			_ = d.rename(e.dir.fd, kept, b.dir.fd, b.name, 0)
		}
		return true, err
	}
	if err != nil {
		return true, err
	}
	if err := d.rename(a.dir.fd, a.name, e.dir.fd, kept, 0); err != nil {
		e.loseFile(old.id, b.path(), err)
		_ = unix.Unlinkat(a.dir.fd, a.name, 0)
	}
	return true, nil
}

// pair makes a change that involves two names. One may be outside the covered directories: files
// that a job moves in or out are rolled back too. call is for names that do not resolve.
func (j *Journal) pair(from, to At, do func(e *epoch, a, b *spot) error, call func(a, b At) error) error {
	return resolved(j, func() (spots, error) { return j.spots(from, to) },
		func(s spots) error { return s.change(do) },
		func() error { return call(from, to) })
}

// spots are the two names of a call.
type spots struct{ from, to *spot }

func (j *Journal) spots(from, to At) (s spots, err error) {
	if s.from, err = j.spot(from); err != nil {
		return spots{}, err
	}
	if s.to, err = j.spot(to); err != nil {
		s.from.close()
		return spots{}, err
	}
	return s, nil
}

func (s spots) close() {
	s.from.close()
	s.to.close()
}

// change runs do as a change at both spots, and closes them.
func (s spots) change(do func(e *epoch, a, b *spot) error) error {
	defer s.close()
	a, b := s.from, s.to
	v := a.v
	if v == nil {
		v = b.v
	}
	if v == nil || a.dir.mount != b.dir.mount {
		return ErrOutside
	}
	replacesLog := b.v == nil && isLog(v.j, b.path())
	if replacesLog {
		noteLog(v.j, b.path())
	}
	return v.change(func(e *epoch) error {
		if e.keepName(a); !replacesLog {
			e.keepName(b)
		}
		defer e.moving(a, b)()
		err := do(e, a, b)
		if err == nil {
			v.logNames(a, b)
		}
		return err
	}, a, b)
}
