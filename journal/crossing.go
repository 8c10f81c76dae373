package journal

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/journal/internal/call"
)

// A rename may take files to where changes are not recorded, or bring them from there: the job's temporary directories
// and caches, if they are on the file system of a covered directory. Sites and restarts wipe those. So such a rename is
// recorded like a move between file systems, as the removal or creation of everything that it moves.

// leavesToImage reports whether a name of a rename needs no record, as it is in a directory of which the image has all.
func (p *preparation) leavesToImage(s *spot) bool {
	return p.in.Op == call.Rename && s.v == nil && aside.Disposable(s.path()) && !aside.IsCache(s.path())
}

// cross precedes a rename or link from one spot to another, of which one may be unrecorded space.
//
// Expected errors: errMoved.
func (p *preparation) cross(from, to *spot) error {
	switch name := from.path(); {
	case from.file.id == nothing:
	case from.v != nil && from.v.store.isCache(name):
	case to.v == nil && !p.j.trees.worthFollowing(to) && p.in.Op == call.Rename:
		return saveTree(p.e, from)
	case from.v == nil && !p.j.trees.worthFollowing(from):
		if from.old && (aside.Disposable(name) || p.j.outside.scratch != nil && p.j.outside.scratch.Has(name)) {
			p.e.put(from, record(unlinked, from.file.id), expendable)
		}
		if err := p.v.store.withRoom(func() error { return p.e.store.claimNames(&from.dirEntry, !from.old) }); err != nil {
			p.e.store.loseName(&from.dirEntry, err)
		}
	}
	return nil
}

// saveTree saves all that playback needs to recreate a visited file or directory. Regular files are copied: programs
// such as gzip refuse one that has a second name.
//
// Expected errors: errMoved.
func saveTree(e *epoch, s *spot) error {
	err := eachEntry(&s.dirEntry, func(found dirEntry) error {
		entry := &spot{dirEntry: found, v: s.v, followed: s.followed}
		if err := e.visit(entry); err != nil {
			return err
		}
		return saveTree(e, entry)
	})
	switch {
	case errors.Is(err, errMoved), vanished(err):
		return errMoved
	case err != nil:
		e.store.lose(s.file.id, s.path(), err)
	case !s.old:
	case s.file.is(unix.S_IFDIR):
		e.put(s, record(unlinked, s.file.id), departed)
	default:
		return saveDeparting(e, s)
	}
	return nil
}

// saveDeparting is saveTree for a file of the epoch that is no directory.
func saveDeparting(e *epoch, s *spot) error {
	if err := e.store.keepContents(&s.dirEntry); err != nil {
		return err
	}
	f := s.file
	if f.last() && (e.store.canBeMade(f) || e.store.has(record(contents, f.id))) {
		e.put(s, record(unlinked, f.id), lastName)
		return nil
	}
	e.put(s, record(unlinked, f.id), "-")
	err := e.v.store.withRoom(func() error { return e.linkIn(s) })
	if err != nil && !errors.Is(err, errMoved) {
		e.store.loseFile(f.id, s.path(), err)
		return nil
	}
	return err
}

// copyInsteadOfLink precedes the removal of one of a file's names. The others may be in unrecorded space. A copy leaves
// the link count as programs expect it, but is made only within the budget of the epoch.
func copyInsteadOfLink(e *epoch, s *spot) (saved bool) {
	if s.file.is(unix.S_IFREG) && e.store.mustCopy(s.file.id) && e.store.copied.Load() < copyBudget {
		_ = e.store.copyFile(&s.dirEntry, copyBudget-e.store.copied.Load()) // else it is linked
	}
	return e.store.has(record(contents, s.file.id))
}
