package journal

import (
	"cmp"
	"errors"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
)

// spare turns an error that concerns one file into a note, as a directory may hold files of
// other people. Errors of a whole file system stay what they are.
func (p *player) spare(err error, format string, args ...any) error {
	var errno unix.Errno
	if errors.Is(err, aside.ErrUnkept) {
		p.note(format+": %v", append(args, err)...)
		return nil
	}
	if !errors.As(err, &errno) || !slices.Contains(oneFile(), errno) {
		return err
	}
	p.note(format+": %v", append(args, errno)...)
	return nil
}

// takeLeft retries the files that an earlier playback could not put back.
func (p *player) takeLeft() error {
	all, err := list(p.e.v.place.fd, left)
	if err == unix.ENOENT {
		return nil
	}
	named := p.index.named()
	for _, id := range all {
		if _, ok := p.index.inodes[fileID(id)]; ok && named[fileID(id)] && err == nil {
			err = p.disk.rename(p.e.v.place.fd, path.Join(left, id), p.e.dir.fd, record(files, fileID(id)), 0)
		}
	}
	return err
}

// leave removes the names that files still have in the journal, because programs see the link
// count. A file of the epoch that has no other name could not be put back.
func (p *player) leave() error {
	all, err := list(p.e.dir.fd, files)
	if err != nil {
		return err
	}
	named := p.index.named()
	for _, id := range all {
		if _, ok := p.index.inodes[fileID(id)]; !ok {
			continue
		}
		kept := record(files, fileID(id))
		f, err := p.e.dir.look(kept)
		if err != nil {
			return err
		}
		isNew := p.index.whole && !named[f.id] // else its name would have a record, or be there still
		if f.is(unix.S_IFDIR) || int(f.st.Nlink) <= p.e.v.holds(f.id) && !isNew {
			err = p.strand(kept, f)
		} else {
			err = p.disk.unlink(p.e.dir.fd, kept)
		}
		if err != nil && err != unix.ENOENT {
			return err
		}
	}
	return nil
}

func (p *player) strand(kept string, f file) error {
	if p.e.hasMark(f.id, expendable) {
		err := setAsideTree(p, &dirEntry{dir: p.e.dir, name: kept, file: f}, cmp.Or(p.plan.paths[f.id], p.index.pathOf(f.id)))
		if !errors.Is(err, aside.ErrUnkept) && !oneFileError(err) {
			return err
		}
	}
	if err := p.disk.mkdir(p.e.v.place.fd, left); err != nil {
		return err
	}
	to := path.Join(left, string(f.id))
	p.note("%s is now %s", p.index.pathOf(f.id), path.Join(p.e.v.place.path, to))
	return p.disk.moveDir(p.e.dir.fd, kept, f, p.e.v.place.fd, to)
}
