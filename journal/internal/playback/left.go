package playback

import (
	"cmp"
	"errors"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// spare turns an error that concerns one file into a note, as a directory may hold files of
// other people. Errors of a whole file system stay what they are.
func (p *player) spare(err error, format string, args ...any) error {
	var errno unix.Errno
	if errors.Is(err, aside.ErrUnkept) {
		p.note(format+": %v", append(args, err)...)
		return nil
	}
	if !errors.As(err, &errno) || !slices.Contains(vfs.OneFileErrnos(), errno) {
		return err
	}
	p.note(format+": %v", append(args, errno)...)
	return nil
}

// takeLeft retries the files that an earlier playback could not put back.
func (p *player) takeLeft() error {
	all, err := vfs.List(p.e.Volume.Place.FD, store.Left)
	if err == unix.ENOENT {
		return nil
	}
	named := p.index.Named()
	for _, id := range all {
		if _, ok := p.index.Inodes[vfs.ID(id)]; ok && named[vfs.ID(id)] && err == nil {
			err = p.disk.Rename(p.e.Volume.Place.FD, path.Join(store.Left, id), p.e.Dir.FD, store.Record(store.Files, vfs.ID(id)), 0)
		}
	}
	return err
}

// leave removes the names that files still have in the journal, because programs see the link
// count. A file of the epoch that has no other name could not be put back.
func (p *player) leave() error {
	all, err := vfs.List(p.e.Dir.FD, store.Files)
	if err != nil {
		return err
	}
	named := p.index.Named()
	for _, id := range all {
		if _, ok := p.index.Inodes[vfs.ID(id)]; !ok {
			continue
		}
		kept := store.Record(store.Files, vfs.ID(id))
		f, err := p.e.Dir.Look(kept)
		if err != nil {
			return err
		}
		isNew := p.index.Whole && !named[f.ID] // else its name would have a record, or be there still
		if f.Is(unix.S_IFDIR) || int(f.Stat.Nlink) <= p.e.Volume.Holds(f.ID) && !isNew {
			err = p.strand(kept, f)
		} else {
			err = p.disk.Unlink(p.e.Dir.FD, kept)
		}
		if err != nil && err != unix.ENOENT {
			return err
		}
	}
	return nil
}

func (p *player) strand(kept string, f vfs.File) error {
	if p.e.HasMark(f.ID, store.Expendable) || p.ousted[f.ID] && f.Is(unix.S_IFREG) {
		err := setAsideTree(p, &vfs.Entry{Dir: p.e.Dir, Name: kept, File: f}, cmp.Or(p.plan.paths[f.ID], p.index.PathOf(f.ID)))
		if !errors.Is(err, aside.ErrUnkept) && !vfs.OneFileError(err) {
			return err
		}
	}
	if err := p.disk.Mkdir(p.e.Volume.Place.FD, store.Left); err != nil {
		return err
	}
	to := path.Join(store.Left, string(f.ID))
	p.note("%s is now %s", p.index.PathOf(f.ID), path.Join(p.e.Volume.Place.Path, to))
	return p.disk.MoveDir(p.e.Dir.FD, kept, f, p.e.Volume.Place.FD, to)
}
