package record

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// A rename may take files to where changes are not recorded, or bring them from there: the job's temporary directories,
// if they are on the file system of a covered directory. Sites and restarts wipe those. So such a rename is
// recorded like a move between file systems, as the removal or creation of everything that it moves.

// leavesToImage reports whether a name of a rename needs no record, as it is in a directory of which the image has all.
func (p *preparation) leavesToImage(s *spot) bool {
	return p.in.Op == call.Rename && s.v == nil && aside.IsTransient(s.Path())
}

// cross precedes a rename or link from one spot to another, of which one may be unrecorded space.
//
// Expected errors: vfs.ErrMoved.
func (p *preparation) cross(from, to *spot) error {
	switch name := from.Path(); {
	case from.File.ID == vfs.Nothing:
	case from.v != nil && from.v.Store.IsCache(name):
	case to.v == nil && !p.j.trees.worthFollowing(to) && p.in.Op == call.Rename:
		return saveTree(p.e, from)
	case from.v == nil && !p.j.trees.worthFollowing(from):
		if from.old && (aside.Disposable(name) || p.j.outside.Scratch != nil && p.j.outside.Scratch.Has(name)) {
			p.e.put(from, store.Record(store.Unlinked, from.File.ID), store.Expendable)
		}
		if err := p.v.Store.WithRoom(func() error { return p.e.Store.ClaimNames(&from.Entry, !from.old) }); err != nil {
			p.e.Store.LoseName(&from.Entry, err)
		}
	}
	return nil
}

// saveTree saves all that playback needs to recreate a visited file or directory. Regular files are copied: programs
// such as gzip refuse one that has a second name.
//
// Expected errors: vfs.ErrMoved.
func saveTree(e *Epoch, s *spot) error {
	err := vfs.EachEntry(&s.Entry, func(found vfs.Entry) error {
		entry := &spot{Entry: found, v: s.v, followed: s.followed}
		if err := e.visit(entry); err != nil {
			return err
		}
		return saveTree(e, entry)
	})
	switch {
	case errors.Is(err, vfs.ErrMoved), vfs.Vanished(err):
		return vfs.ErrMoved
	case err != nil:
		e.Store.Lose(s.File.ID, s.Path(), err)
	case !s.old:
	case s.File.Is(unix.S_IFDIR):
		e.put(s, store.Record(store.Unlinked, s.File.ID), store.Departed)
	default:
		return saveDeparting(e, s)
	}
	return nil
}

// saveDeparting is saveTree for a file of the epoch that is no directory.
func saveDeparting(e *Epoch, s *spot) error {
	if err := e.Store.KeepContents(&s.Entry); err != nil {
		return err
	}
	f := s.File
	if f.Last() && (e.Store.CanBeMade(f) || e.Store.Has(store.Record(store.Contents, f.ID))) {
		e.put(s, store.Record(store.Unlinked, f.ID), store.LastName)
		return nil
	}
	e.put(s, store.Record(store.Unlinked, f.ID), "-")
	err := e.v.Store.WithRoom(func() error { return e.linkIn(s) })
	if err != nil && !errors.Is(err, vfs.ErrMoved) {
		e.Store.LoseFile(f.ID, s.Path(), err)
		return nil
	}
	return err
}
