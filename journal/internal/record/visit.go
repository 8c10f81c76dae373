package record

import (
	"errors"
	"fmt"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Records need no lock. A node looks, then publishes what it has found unless there is a record, and only then lets a
// call go on. So whatever was published first was found before any change.

// visit records what the name of a spot leads to, and that file's attributes. Afterwards a file with a record is
// a file of the epoch, and a file without one is newer. A name that cannot be recorded is reported.
//
// Expected errors: vfs.ErrMoved; ESTALE.
func (e *Epoch) visit(s *spot) error {
	note := e.visitName
	if s.Name == "" {
		note = e.visitUnnamed
	}
	err := e.v.Store.WithRoom(func() error { return note(s) })
	if err == nil || errors.Is(err, vfs.ErrMoved) || errors.Is(err, unix.ESTALE) && !e.Store.IsGone() {
		return err
	}
	e.Store.LoseName(&s.Entry, err)
	return nil
}

func (e *Epoch) visitName(s *spot) error {
	isNew, err := e.Enter(s.Dir, s.v == nil && !e.v.Store.InRoots(s.Dir.Path))
	if err != nil {
		return err
	}
	key, text := store.NameRecord(store.Names, s.Dir.ID, s.Name), string(s.File.ID)
	if isNew {
		key = store.NameRecord(store.Made, s.Dir.ID, s.Name)
	}
	if s.first = false; !isNew || s.File.ID == vfs.Nothing || s.writes || s.renamed { // else it may be somebody else's, and stays
		if s.first, err = e.Store.Table.Put(key, text); err != nil {
			return err
		}
	}
	if s.first {
		e.v.Store.Space.Added.Add(0, e.v.recordCost())
		e.markVisited(s)
	} else if e.passThrough(s) {
		if !s.File.Is(unix.S_IFDIR) {
			e.Watcher.Raced()
		}
		return vfs.ErrMoved // it may have waited for an arrival
	}
	if s.File.ID == vfs.Nothing {
		s.old = false
		return nil
	}
	if s.first && isNew && s.writes {
		e.Store.MarkShared(s.File.ID, s.Path())
	}
	// Whoever was first with the name may not have recorded the file yet.
	if s.old = s.first && !isNew; !s.first && !isNew {
		if text, _, err = e.Store.Table.Get(key); err != nil {
			return err
		}
		s.old = text == string(s.File.ID)
	}
	if s.old {
		return e.noteFile(s)
	}
	_, s.old, err = e.Store.Table.Get(store.Record(store.Inodes, s.File.ID))
	return err
}

// contended names a spot for gate.Contention.
func contended(s *spot) string { return vfs.Digest(string(s.Dir.ID) + "/" + s.Name) }

// passThrough tells other nodes that this one uses a name that it has not recorded, and reports whether that is new.
func (e *Epoch) passThrough(s *spot) bool {
	if e.v.Store.Alone || e.hasVisited(s) {
		return false
	}
	e.Store.Contention().Visit(contended(s))
	e.markVisited(s)
	return true
}

func (e *Epoch) hasVisited(s *spot) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.visited[s.key()]
}

func (e *Epoch) markVisited(s *spot) {
	if e.v.Store.Alone {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.visited) >= store.MostCached {
		clear(e.visited)
	}
	e.visited[s.key()] = true
}

// visitUnnamed records the attributes of an open file, unless its only names are in journals.
func (e *Epoch) visitUnnamed(s *spot) error {
	if s.old = e.Store.Has(store.Record(store.Inodes, s.File.ID)); s.old || s.File.ID == vfs.Nothing || int(s.File.Stat.Nlink) <= e.v.Store.Holds(s.File.ID) {
		return nil
	}
	s.old = true
	return e.noteFile(s)
}

// Enter records the path to a directory, so that playback finds it, and reports whether the directory is newer than
// the epoch. Of one that is outside, only the path is recorded.
func (e *Epoch) Enter(d vfs.Dir, outside bool) (isNew bool, err error) {
	e.mu.Lock()
	isNew, known := e.dirs[d.ID]
	e.mu.Unlock()
	if known {
		return isNew, nil
	}
	if isNew, err = e.reach(d, outside); err != nil {
		return false, err
	}
	kind := store.Names
	if isNew {
		kind = store.Made
	}
	if _, err := e.Store.Table.Put(store.Record(kind, d.ID), ""); err != nil {
		return false, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.dirs) >= store.MostCached {
		clear(e.dirs)
	}
	e.dirs[d.ID] = isNew
	return isNew, nil
}

// reach is enter for a directory that this node does not know yet.
func (e *Epoch) reach(d vfs.Dir, outside bool) (isNew bool, err error) {
	parent, err := d.Open("..")
	if err != nil {
		return false, err
	}
	defer parent.Close()
	s := &spot{Entry: vfs.Entry{Dir: parent, Name: path.Base(d.Path)}, v: e.v}
	if outside || e.v.isTop(d.Path) {
		s.Dir, s.Name = d, ""
		if s.File, err = d.Look(""); err == nil {
			_, err = e.Store.Table.Put(store.Record(store.Tops, d.ID), d.Path)
		}
		if err != nil {
			return false, err
		}
		return false, e.noteFile(s)
	}
	if err := s.look(e.v.Store.Remote); err != nil {
		return false, err
	}
	if s.File.ID != d.ID {
		return e.astray(d)
	}
	err = e.visitName(s)
	return !s.old, err
}

// astray is reach for a directory that has been moved. On NFS this node may never learn where it is, if a program
// works in it.
//
// Expected errors: vfs.ErrMoved, at first.
func (e *Epoch) astray(d vfs.Dir) (isNew bool, _ error) {
	const attempts = 3
	e.mu.Lock()
	e.missed[d.ID]++
	missed := e.missed[d.ID]
	e.mu.Unlock()
	switch {
	case missed < attempts:
		return false, vfs.ErrMoved
	case e.Store.Has(store.Record(store.Inodes, d.ID)): // whoever moved it has recorded that
		return false, nil
	case e.Store.Has(store.Record(store.Made, d.ID)):
		return true, nil
	case !e.v.Store.Remote:
		return false, vfs.ErrMoved
	}
	e.v.Store.Report.Tell(d.Path + " was moved on another node: what is changed in it may not go back")
	s := &spot{Entry: vfs.Entry{Dir: d}}
	if err := s.look(false); err != nil {
		return false, err
	}
	return false, e.noteFile(s)
}

// noteFile records the attributes that a file was found with, not its contents.
func (e *Epoch) noteFile(s *spot) error {
	f, key := s.File, store.Record(store.Inodes, s.File.ID)
	if e.Store.Table.Knows(key) {
		return nil
	}
	if e.v.Store.Remote {
		var err error
		if f, err = s.Dir.Stat(s.Name, unix.AT_STATX_FORCE_SYNC); err != nil {
			return err
		} else if f.ID != s.File.ID {
			return vfs.ErrMoved
		}
	}
	a := store.Attributes{
		Mode: uint32(f.Stat.Mode), UID: f.Stat.Uid, GID: f.Stat.Gid, Size: int64(f.Stat.Size),
		Mtime: unix.Timespec{Sec: f.Stat.Mtime.Sec, Nsec: int64(f.Stat.Mtime.Nsec)},
	}
	if e.v.Store.Format > 2 {
		a.Ino, a.Ctime = f.Stat.Ino, f.Ctime()
	}
	name := vfs.PathIn(s.Dir.FD, s.Name)
	a.UID, a.GID = unmapped.Owner(name, a.UID, a.GID)
	if !f.Is(unix.S_IFLNK) {
		x, err := vfs.ReadXattrs(name)
		if a.Xattrs = len(x) > 0; a.Xattrs {
			err = e.Store.SaveXattrs(f.ID, x)
		}
		if err != nil {
			return err
		}
	}
	sum := e.v.Store.SumEntries(&s.Entry, f)
	first, err := e.Store.Table.Put(key, a.String())
	if first && sum != "" {
		e.v.Store.Space.Added.Add(0, 1)
		_, _ = e.Store.Table.Put(store.Record(store.Samples, f.ID), sum) // else playback leaves the directory's time
	}
	if first {
		e.v.Store.Space.Added.Add(0, e.v.recordCost())
		e.forgetParts(f.ID) // it may have been outside until now
	}
	return err
}

// put makes a record that a call on a spot needs, and reports whether it is the first.
func (e *Epoch) put(s *spot, key, text string) (first bool) {
	err := e.v.Store.WithRoom(func() (err error) {
		first, err = e.Store.Table.Put(key, text)
		return err
	})
	if err != nil {
		e.Store.LoseName(&s.Entry, fmt.Errorf("%s: %w", key, err))
	}
	return first
}

// commit writes the records and the evidence that have to precede a call.
func (e *Epoch) commit(s *spot) {
	if err := e.v.Store.WithRoom(e.Store.Table.Commit); err != nil {
		e.Store.LoseName(&s.Entry, err)
	}
	e.Watcher.Commit()
}

// keepRemoved gives a file of the epoch a name in the journal, before it may lose its last one. moves says that
// the call may be completed by moving the file there instead.
//
// Expected errors: vfs.ErrMoved; an exclusion.
func (p *preparation) keepRemoved(s *spot, moves bool) error {
	e, f := p.e, s.File
	switch {
	case !s.old || f.Is(unix.S_IFDIR):
		return nil
	case !f.Last() && p.v.Store.Alone && p.excludes < thisNode: // another call may remove the other name
		return thisNode
	case unix.Faccessat(s.Dir.FD, ".", unix.W_OK, 0) != nil && p.answers():
		return nil // the call fails
	case e.Store.CanBeMade(f) && f.Last():
		e.put(s, store.Record(store.Unlinked, f.ID), store.LastName)
		return nil
	case !f.Last():
		e.put(s, store.Record(store.Unlinked, f.ID), "-") // playback may not find its other names, so it gets a link, too
	}
	p.v.Store.Space.Added.Add(f.Takes(), 1)
	err := p.v.Store.WithRoom(func() error { return e.linkIn(s) })
	if err == nil || errors.Is(err, vfs.ErrMoved) {
		return err
	}
	// The file is another user's, or the file system has no links between directories.
	e.put(s, store.Record(store.Unlinked, f.ID), "-")
	if e.commit(s); moves && !vfs.IsFull(err) && p.answers() {
		if p.excludes < p.v.everywhere() {
			return p.v.everywhere()
		}
		if p.in.Caller.Commit() && p.j.Env.Disk.Rename(s.Dir.FD, s.Name, e.Store.Dir.FD, store.Record(store.Files, f.ID), 0) == nil {
			p.res.Answered = true
			return nil
		}
	}
	if !f.Is(unix.S_IFREG) || vfs.IsFull(err) {
		e.Store.LoseFile(f.ID, s.Path(), err)
		return nil
	}
	return e.Store.KeepContents(&s.Entry)
}

// linkIn links the file of a spot into the journal, unless that has it.
func (e *Epoch) linkIn(s *spot) error {
	pinned, err := s.Pin()
	if err != nil {
		return err
	}
	defer pinned.Close()
	e.v.hasLinked.Store(true)
	if !s.File.Last() {
		e.v.Store.ReleaseFromTrash(s.File.ID) // its ctime is about to change anyway
	}
	err = e.v.Store.Disk.Do("link", func() error {
		return unix.Linkat(unix.AT_FDCWD, vfs.PathIn(pinned.FD, ""), e.Store.Dir.FD, store.Record(store.Files, s.File.ID), unix.AT_SYMLINK_FOLLOW)
	})
	switch {
	case errors.Is(err, unix.EEXIST):
		return nil
	case vfs.Vanished(err) && !e.Store.IsGone():
		return vfs.ErrMoved
	}
	return err
}
