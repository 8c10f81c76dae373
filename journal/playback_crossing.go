package journal

import (
	"errors"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
)

// claimDeparted is claimNames for the directories that are still outside at a playback. It reports whether there are any.
func claimDeparted(p *player) (found bool, err error) {
	err = p.eachTop(func(d folder) error {
		if p.e.v.inRoots(d.path) || slices.Contains(p.e.v.followed, d.path) {
			return nil
		}
		for name, was := range p.index.names[d.id] {
			s := &dirEntry{dir: d, name: name}
			if s.find() != nil || s.file.id == was || !s.file.is(unix.S_IFDIR) || !p.e.hasMark(s.file.id, departed) {
				continue
			}
			found = true
			err := p.e.v.withRoom(func() error { return p.e.claimNames(s, false) })
			if err = p.spare(err, "what the job has added to %s stays", s.path()); err != nil {
				return err
			}
		}
		return nil
	})
	return found, errors.Join(err, p.e.table.Commit())
}

// setAsideTree takes the regular files out of what playback has moved into the journal and cannot put back. last is the
// path that the user knows.
func setAsideTree(p *player, s *dirEntry, last string) error {
	if !s.file.is(unix.S_IFREG) {
		return eachEntry(s, func(entry dirEntry) error { return setAsideTree(p, &entry, path.Join(last, entry.name)) })
	}
	return p.plan.apply(aside.Change{ // one with other names may be in use, so it is copied
		Path: last, File: in(s.dir.fd, s.name), Removes: s.file.last(), Do: func() error { return p.disk.unlink(s.dir.fd, s.name) },
	})
}
