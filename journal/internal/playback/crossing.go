package playback

import (
	"errors"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// claimDeparted is ClaimNames for the directories that are still outside at a playback. It reports whether there are any.
func claimDeparted(p *player) (found bool, err error) {
	err = p.eachTop(func(d vfs.Dir) error {
		if p.e.Volume.InRoots(d.Path) || slices.Contains(p.e.Volume.Followed, d.Path) {
			return nil
		}
		for name, was := range p.index.Names[d.ID] {
			s := &vfs.Entry{Dir: d, Name: name}
			if s.Find() != nil || s.File.ID == was || !s.File.Is(unix.S_IFDIR) || !p.e.HasMark(s.File.ID, store.Departed) {
				continue
			}
			found = true
			err := p.e.Volume.WithRoom(func() error { return p.e.ClaimNames(s, false) })
			if err = p.spare(err, "what the job has added to %s stays", s.Path()); err != nil {
				return err
			}
		}
		return nil
	})
	return found, errors.Join(err, p.e.Table.Commit())
}

// setAsideTree takes the regular files out of what playback has moved into the journal and cannot put back. last is the
// path that the user knows.
func setAsideTree(p *player, s *vfs.Entry, last string) error {
	if !s.File.Is(unix.S_IFREG) {
		return vfs.EachEntry(s, func(entry vfs.Entry) error { return setAsideTree(p, &entry, path.Join(last, entry.Name)) })
	}
	return p.plan.apply(aside.Change{ // one with other names may be in use, so it is copied
		Path: last, File: vfs.PathIn(s.Dir.FD, s.Name), Removes: s.File.Last(), Do: func() error { return p.disk.Unlink(s.Dir.FD, s.Name) },
	})
}
