package vfs

import (
	"errors"
	"io/fs"
	"slices"

	"golang.org/x/sys/unix"
)

// Vanished reports whether err means that a file was removed, or that another node removed its directory.
func Vanished(err error) bool { return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE) }

// Absent reports whether err says that a path leads to no file.
func Absent(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) }

// LeadsNowhere reports whether err says that a path has no file, for us as for programs.
func LeadsNowhere(err error) bool {
	return slices.Contains([]error{unix.ENOENT, unix.ESTALE, unix.ENOTDIR, unix.ELOOP, unix.ENAMETOOLONG, unix.EACCES, unix.EPERM}, err)
}

// IsFull reports whether err says that a disk or a quota is full.
func IsFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// OneFileErrnos lists the errors that concern a single file. EINVAL comes from a group that the user
// namespace does not know, EROFS from a file that is a mount of its own.
func OneFileErrnos() []unix.Errno {
	return []unix.Errno{unix.EPERM, unix.EACCES, unix.EINVAL, unix.EROFS, unix.EBUSY, unix.ETXTBSY, unix.EXDEV}
}

// OneFileError reports whether an error concerns a single file.
func OneFileError(err error) bool {
	var errno unix.Errno
	return errors.As(err, &errno) && slices.Contains(OneFileErrnos(), errno)
}
