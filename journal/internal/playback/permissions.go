package playback

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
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

func (s *survey) acceptPermissionsOf(id vfs.ID, name string) error {
	noted := slices.DeleteFunc(slices.Clone(s.layers), func(l *layer) bool { return l.index.Inodes[id].Mode == 0 })
	if len(noted) == 0 || !s.v.Covers(name) || slices.ContainsFunc(noted, func(l *layer) bool { return l.chmods[id] }) {
		return nil
	}
	f, err := s.v.At(unix.AT_FDCWD).Look(name)
	x, unread := vfs.ReadXattrs(name)
	if err != nil || unread != nil || f.ID != id {
		return nil //nolint:nilerr // playback reports a file that it cannot reach
	}
	f.Stat.Uid, f.Stat.Gid = unmapped.Owner(name, f.Stat.Uid, f.Stat.Gid)
	for _, l := range noted {
		if err := l.acceptPermissions(f, x); err != nil {
			return err
		}
	}
	return nil
}

func (l *layer) acceptPermissions(f vfs.File, x map[string][]byte) error {
	was := l.index.Inodes[f.ID]
	kept := uint32(unix.S_IRWXU) // the job has to open the file again
	if f.Is(unix.S_IFREG) {
		kept |= unix.S_ISUID | unix.S_ISGID // its own writes clear them
	}
	now := was
	now.Mode, now.UID, now.GID, now.Xattrs = uint32(f.Stat.Mode)|was.Mode&kept, f.Stat.Uid, f.Stat.Gid, len(x) > 0
	old, err := l.e.LoadXattrs(f.ID, was)
	if err == nil && now.Xattrs && !maps.EqualFunc(x, old, bytes.Equal) {
		now.Ctime, err = 0, l.e.ReplaceXattrs(f.ID, x)
	}
	if err != nil || now == was {
		return err
	}
	now.Ctime = 0
	l.index.Inodes[f.ID] = now
	return l.e.Table.Set(store.Record(store.Inodes, f.ID), now.String())
}
