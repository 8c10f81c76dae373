package journal

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/unmapped"
)

// Users run chmod, chgrp and setfacl on the directory of a running job. All such calls of the job itself are
// announced, so any other change of mode, owner or extended attributes is theirs, and a rollback keeps it.

// acceptPermissions makes what others have set count as the state of the epochs.
func (s *survey) acceptPermissions() error {
	if !s.tracked {
		return nil
	}
	paths := maps.Clone(s.dirs)
	for id, f := range s.present {
		paths[id] = f.path
	}
	for id, name := range paths {
		if err := s.acceptPermissionsOf(id, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func (s *survey) acceptPermissionsOf(id fileID, name string) error {
	noted := slices.DeleteFunc(slices.Clone(s.layers), func(l *layer) bool { return l.index.inodes[id].mode == 0 })
	if len(noted) == 0 || !s.v.covers(name) || slices.ContainsFunc(noted, func(l *layer) bool { return l.chmods[id] }) {
		return nil
	}
	f, err := s.v.at(unix.AT_FDCWD).look(name)
	x, unread := readXattrs(name)
	if err != nil || unread != nil || f.id != id {
		return nil //nolint:nilerr // playback reports a file that it cannot reach
	}
	f.st.Uid, f.st.Gid = unmapped.Owner(name, f.st.Uid, f.st.Gid)
	for _, l := range noted {
		if err := l.acceptPermissions(f, x); err != nil {
			return err
		}
	}
	return nil
}

func (l *layer) acceptPermissions(f file, x map[string][]byte) error {
	was := l.index.inodes[f.id]
	kept := uint32(unix.S_IRWXU) // the job has to open the file again
	if f.is(unix.S_IFREG) {
		kept |= unix.S_ISUID | unix.S_ISGID // its own writes clear them
	}
	now := was
	now.mode, now.uid, now.gid, now.xattrs = uint32(f.st.Mode)|was.mode&kept, f.st.Uid, f.st.Gid, len(x) > 0
	old, err := l.e.loadXattrs(f.id, was)
	if err == nil && now.xattrs && !maps.EqualFunc(x, old, bytes.Equal) {
		now.ctime, err = 0, l.e.replaceXattrs(f.id, x)
	}
	if err != nil || now == was {
		return err
	}
	now.ctime = 0
	l.index.inodes[f.id] = now
	return l.e.table.Set(record(inodes, f.id), now.String())
}
