package journal

import (
	"errors"
	"fmt"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/unmapped"
)

// Records need no lock. A node looks, then publishes what it has found unless there is a record, and only then lets a
// call go on. So whatever was published first was found before any change.

// visit records what the name of a spot leads to, and that file's attributes. Afterwards a file with a record is
// a file of the epoch, and a file without one is newer. A name that cannot be recorded is reported.
//
// Expected errors: errMoved; ESTALE.
func (e *epoch) visit(s *spot) error {
	note := e.visitName
	if s.name == "" {
		note = e.visitUnnamed
	}
	err := e.v.store.withRoom(func() error { return note(s) })
	if err == nil || errors.Is(err, errMoved) || errors.Is(err, unix.ESTALE) && !e.store.isGone() {
		return err
	}
	e.store.loseName(&s.dirEntry, err)
	return nil
}

func (e *epoch) visitName(s *spot) error {
	isNew, err := e.enter(s.dir, s.v == nil && !e.v.store.inRoots(s.dir.path))
	if err != nil {
		return err
	}
	key, text := nameRecord(names, s.dir.id, s.name), string(s.file.id)
	if isNew {
		key = nameRecord(made, s.dir.id, s.name)
	}
	if s.first = false; !isNew || s.file.id == nothing || s.writes || s.renamed { // else it may be somebody else's, and stays
		if s.first, err = e.store.table.Put(key, text); err != nil {
			return err
		}
	}
	if s.first {
		e.v.store.space.added.add(0, e.v.recordCost())
		e.markVisited(s)
	} else if e.passThrough(s) {
		if !s.file.is(unix.S_IFDIR) {
			e.watcher.Raced()
		}
		return errMoved // it may have waited for an arrival
	}
	if s.file.id == nothing {
		s.old = false
		return nil
	}
	if s.first && isNew && s.writes {
		e.store.markShared(s.file.id, s.path())
	}
	// Whoever was first with the name may not have recorded the file yet.
	if s.old = s.first && !isNew; !s.first && !isNew {
		if text, _, err = e.store.table.Get(key); err != nil {
			return err
		}
		s.old = text == string(s.file.id)
	}
	if s.old {
		return e.noteFile(s)
	}
	_, s.old, err = e.store.table.Get(record(inodes, s.file.id))
	return err
}

// contended names a spot for gate.Contention.
func contended(s *spot) string { return digest(string(s.dir.id) + "/" + s.name) }

// passThrough tells other nodes that this one uses a name that it has not recorded, and reports whether that is new.
func (e *epoch) passThrough(s *spot) bool {
	if e.v.store.alone || e.hasVisited(s) {
		return false
	}
	e.store.contention().Visit(contended(s))
	e.markVisited(s)
	return true
}

func (e *epoch) hasVisited(s *spot) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.visited[s.key()]
}

func (e *epoch) markVisited(s *spot) {
	if e.v.store.alone {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.visited) >= mostCached {
		clear(e.visited)
	}
	e.visited[s.key()] = true
}

// visitUnnamed records the attributes of an open file, unless its only names are in journals.
func (e *epoch) visitUnnamed(s *spot) error {
	if s.old = e.store.has(record(inodes, s.file.id)); s.old || s.file.id == nothing || int(s.file.st.Nlink) <= e.v.store.holds(s.file.id) {
		return nil
	}
	s.old = true
	return e.noteFile(s)
}

// enter records the path to a directory, so that playback finds it, and reports whether the directory is newer than
// the epoch. Of one that is outside, only the path is recorded.
func (e *epoch) enter(d folder, outside bool) (isNew bool, err error) {
	e.mu.Lock()
	isNew, known := e.dirs[d.id]
	e.mu.Unlock()
	if known {
		return isNew, nil
	}
	if isNew, err = e.reach(d, outside); err != nil {
		return false, err
	}
	kind := names
	if isNew {
		kind = made
	}
	if _, err := e.store.table.Put(record(kind, d.id), ""); err != nil {
		return false, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.dirs) >= mostCached {
		clear(e.dirs)
	}
	e.dirs[d.id] = isNew
	return isNew, nil
}

// reach is enter for a directory that this node does not know yet.
func (e *epoch) reach(d folder, outside bool) (isNew bool, err error) {
	parent, err := d.open("..")
	if err != nil {
		return false, err
	}
	defer parent.close()
	s := &spot{dirEntry: dirEntry{dir: parent, name: path.Base(d.path)}, v: e.v}
	if outside || e.v.isTop(d.path) {
		s.dir, s.name = d, ""
		if s.file, err = d.look(""); err == nil {
			_, err = e.store.table.Put(record(tops, d.id), d.path)
		}
		if err != nil {
			return false, err
		}
		return false, e.noteFile(s)
	}
	if err := s.look(e.v.store.remote); err != nil {
		return false, err
	}
	if s.file.id != d.id {
		return e.astray(d)
	}
	err = e.visitName(s)
	return !s.old, err
}

// astray is reach for a directory that has been moved. On NFS this node may never learn where it is, if a program
// works in it.
//
// Expected errors: errMoved, at first.
func (e *epoch) astray(d folder) (isNew bool, _ error) {
	const attempts = 3
	e.mu.Lock()
	e.missed[d.id]++
	missed := e.missed[d.id]
	e.mu.Unlock()
	switch {
	case missed < attempts:
		return false, errMoved
	case e.store.has(record(inodes, d.id)): // whoever moved it has recorded that
		return false, nil
	case e.store.has(record(made, d.id)):
		return true, nil
	case !e.v.store.remote:
		return false, errMoved
	}
	e.v.store.report.tell(d.path + " was moved on another node: what is changed in it may not go back")
	s := &spot{dirEntry: dirEntry{dir: d}}
	if err := s.look(false); err != nil {
		return false, err
	}
	return false, e.noteFile(s)
}

// noteFile records the attributes that a file was found with, not its contents.
func (e *epoch) noteFile(s *spot) error {
	f, key := s.file, record(inodes, s.file.id)
	if e.store.table.Knows(key) {
		return nil
	}
	if e.v.store.remote {
		var err error
		if f, err = s.dir.stat(s.name, unix.AT_STATX_FORCE_SYNC); err != nil {
			return err
		} else if f.id != s.file.id {
			return errMoved
		}
	}
	a := attributes{
		mode: uint32(f.st.Mode), uid: f.st.Uid, gid: f.st.Gid, size: int64(f.st.Size),
		mtime: unix.Timespec{Sec: f.st.Mtime.Sec, Nsec: int64(f.st.Mtime.Nsec)},
	}
	if e.v.store.format > 2 {
		a.ino, a.ctime = f.st.Ino, f.ctime()
	}
	name := in(s.dir.fd, s.name)
	a.uid, a.gid = unmapped.Owner(name, a.uid, a.gid)
	if !f.is(unix.S_IFLNK) {
		x, err := readXattrs(name)
		if a.xattrs = len(x) > 0; a.xattrs {
			err = e.store.saveXattrs(f.id, x)
		}
		if err != nil {
			return err
		}
	}
	first, err := e.store.table.Put(key, a.String())
	if first {
		e.v.store.space.added.add(0, e.v.recordCost())
		e.forgetParts(f.id) // it may have been outside until now
	}
	return err
}

// put makes a record that a call on a spot needs, and reports whether it is the first.
func (e *epoch) put(s *spot, key, text string) (first bool) {
	err := e.v.store.withRoom(func() (err error) {
		first, err = e.store.table.Put(key, text)
		return err
	})
	if err != nil {
		e.store.loseName(&s.dirEntry, fmt.Errorf("%s: %w", key, err))
	}
	return first
}

// commit writes the records and the evidence that have to precede a call.
func (e *epoch) commit(s *spot) {
	if err := e.v.store.withRoom(e.store.table.Commit); err != nil {
		e.store.loseName(&s.dirEntry, err)
	}
	e.watcher.Commit()
}

// keepRemoved gives a file of the epoch a name in the journal, before it may lose its last one. moves says that
// the call may be completed by moving the file there instead.
//
// Expected errors: errMoved; an exclusion.
func (p *preparation) keepRemoved(s *spot, moves bool) error {
	e, f := p.e, s.file
	switch {
	case !s.old || f.is(unix.S_IFDIR):
		return nil
	case !f.last() && p.v.store.alone && p.excludes < thisNode: // another call may remove the other name
		return thisNode
	case unix.Faccessat(s.dir.fd, ".", unix.W_OK, 0) != nil && p.answers():
		return nil // the call fails
	case e.store.canBeMade(f) && f.last():
		e.put(s, record(unlinked, f.id), lastName)
		return nil
	case !f.last():
		// Of two nodes that remove its names at once, one is the second. On NFS a name may be a silly one. Playback does not
		// search followed trees.
		first := e.put(s, record(unlinked, f.id), "-")
		mayRemain := (first || p.v.store.alone) && !p.v.store.remote && !s.followed && int(f.st.Nlink)-p.v.store.holds(f.id) > 1
		if e.store.canBeMade(f) || mayRemain && copyInsteadOfLink(e, s) {
			return nil
		}
	}
	p.v.store.space.added.add(f.takes(), 1)
	err := p.v.store.withRoom(func() error { return e.linkIn(s) })
	if err == nil || errors.Is(err, errMoved) {
		return err
	}
	// The file is another user's, or the file system has no links between directories.
	e.put(s, record(unlinked, f.id), "-")
	if e.commit(s); moves && !isFull(err) && p.answers() {
		if p.excludes < p.v.everywhere() {
			return p.v.everywhere()
		}
		if p.in.Caller.Commit() && p.j.env.disk.rename(s.dir.fd, s.name, e.store.dir.fd, record(files, f.id), 0) == nil {
			p.res.Answered = true
			return nil
		}
	}
	if !f.is(unix.S_IFREG) || isFull(err) {
		e.store.loseFile(f.id, s.path(), err)
		return nil
	}
	return e.store.keepContents(&s.dirEntry)
}

// linkIn links the file of a spot into the journal, unless that has it.
func (e *epoch) linkIn(s *spot) error {
	pinned, err := s.pin()
	if err != nil {
		return err
	}
	defer pinned.close()
	err = e.v.store.disk.do("link", func() error {
		return unix.Linkat(unix.AT_FDCWD, in(pinned.fd, ""), e.store.dir.fd, record(files, s.file.id), unix.AT_SYMLINK_FOLLOW)
	})
	switch {
	case errors.Is(err, unix.EEXIST):
		return nil
	case vanished(err) && !e.store.isGone():
		return errMoved
	}
	return err
}
