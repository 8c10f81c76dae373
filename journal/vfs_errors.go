package journal

import (
	"errors"
	"io/fs"
	"slices"

	"golang.org/x/sys/unix"
)

// vanished reports whether err means that a file was removed, or that another node removed its directory.
func vanished(err error) bool { return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE) }

// absent reports whether err says that a path leads to no file.
func absent(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) }

// leadsNowhere reports whether err says that a path has no file, for us as for programs.
func leadsNowhere(err error) bool {
	return slices.Contains([]error{unix.ENOENT, unix.ESTALE, unix.ENOTDIR, unix.ELOOP, unix.ENAMETOOLONG, unix.EACCES, unix.EPERM}, err)
}

// isFull reports whether err says that a disk or a quota is full.
func isFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// oneFile lists the errors that concern a single file. EINVAL comes from a group that the user
// namespace does not know, EROFS from a file that is a mount of its own.
func oneFile() []unix.Errno {
	return []unix.Errno{unix.EPERM, unix.EACCES, unix.EINVAL, unix.EROFS, unix.EBUSY, unix.ETXTBSY, unix.EXDEV}
}

// oneFileError reports whether an error concerns a single file.
func oneFileError(err error) bool {
	var errno unix.Errno
	return errors.As(err, &errno) && slices.Contains(oneFile(), errno)
}
