package process

import (
	"encoding/base64"
	"errors"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// OpenPath opens a path of the processes, in which symbolic links are not followed.
type OpenPath func(path string, flags int, mode uint32) (int, error)

// MakePlace creates the entry that at describes, as name in directory dir. The entry is empty, and
// inaccessible to others until SetPlace. first is an existing name of the same file, or "".
//
// Expected errors: image.ErrCorrupt for an unknown kind; those of mknodat(2) and related calls.
func MakePlace(open OpenPath, dir int, name string, at *image.Place, first string) error {
	switch kind := at.Mode & unix.S_IFMT; kind {
	case unix.S_IFDIR:
		return unix.Mkdirat(dir, name, 0o700)
	case unix.S_IFREG, unix.S_IFIFO, unix.S_IFSOCK, unix.S_IFLNK:
		if first == "" && kind == unix.S_IFLNK {
			return unix.Symlinkat(at.Link, dir, name)
		}
		if first == "" {
			return unix.Mknodat(dir, name, kind|0o600, 0)
		}
		fd, err := open(first, unix.O_PATH|unix.O_NOFOLLOW, 0)
		if err != nil {
			return err
		}
		return errors.Join(unix.Linkat(unix.AT_FDCWD, procfs.OwnFD(fd), dir, name, unix.AT_SYMLINK_FOLLOW), unix.Close(fd))
	}
	return fmt.Errorf("%w: mode %o", image.ErrCorrupt, at.Mode)
}

// SetPlace gives name in directory dir the owner and permissions of at. If the owner may not be set, it
// stays with the user of the restart; another group gets no more than everybody.
//
// Expected errors: those of fchownat(2) and fchmodat(2).
func SetPlace(dir int, name string, at *image.Place) error {
	var st unix.Stat_t
	mode := at.Mode
	err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW)
	if err == nil && (st.Uid != at.UID || st.Gid != at.GID) {
		err = unix.Fchownat(dir, name, int(at.UID), int(at.GID), unix.AT_SYMLINK_NOFOLLOW)
		if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EINVAL) { // it was made by the site, or has a group that is not mapped
			err = nil
			if !setGroup(procfs.OwnFD(dir)+"/"+name, st.Gid, at.GID) {
				mode = unmapped.ForAnyGroup(mode)
			}
		}
		st.Mode = 0 // changing the owner clears permission bits
	}
	for attribute, text := range map[string]string{unmapped.AccessACL: at.ACL, unmapped.DefaultACL: at.DefaultACL} {
		if err != nil || text == "" || at.Link != "" {
			continue
		}
		acl, _ := base64.StdEncoding.DecodeString(text) // the kernel refuses what is damaged
		if unmapped.Setxattr(procfs.OwnFD(dir)+"/"+name, attribute, acl, 0) != nil && attribute == unmapped.AccessACL {
			mode = unmapped.ForAnyGroup(mode)
		}
	}
	if err != nil || st.Mode == mode && at.ACL == "" || at.Link != "" { // a link has no permissions
		return err
	}
	return unix.Fchmodat(dir, name, mode&0o7777, 0)
}

// setGroup changes the group of a file from has to want, and reports whether it could.
func setGroup(path string, has, want uint32) bool {
	_, outside := unmapped.Owner(path, 0, has)
	return has == want || outside == want || want != unmapped.Overflow && unmapped.Chown(path, -1, int(want)) == nil
}

// InPlace opens the parent directory of path with open, and calls fn with that directory and the
// last element of path.
//
// Expected errors: those of open and of fn.
func InPlace(open OpenPath, path string, fn func(dir int, name string) error) error {
	dir, err := open(filepath.Dir(path), unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	return errors.Join(fn(dir, filepath.Base(path)), unix.Close(dir))
}
