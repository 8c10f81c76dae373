package image

import (
	"encoding/hex"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
)

// IsAt reports whether path leads to the very file that f describes on this machine,
// and not to one with the same inode number on another device, or to one that got
// the number after f was deleted. Links are followed: path may be one in
// /proc/PID/fd.
//
// Expected errors: those of stat(2) and of Birth.
func (f *MappedFile) IsAt(path string) (bool, error) {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return false, fmt.Errorf("stat: %w", err)
	}
	if st.Dev != f.Dev || st.Ino != f.Ino || f.Birth == "" {
		return st.Dev == f.Dev && st.Ino == f.Ino, nil
	}
	now, err := Birth(path)
	return now == f.Birth, err
}

// SameVersion reports whether a file has the size and the modification time that f records.
func (f *MappedFile) SameVersion(st *unix.Stat_t) bool {
	return st.Size == f.Size && st.Mtim.Nano() == f.Written
}

// Birth returns what distinguishes a file from others that have its inode number
// before or after it: the file handle, which contains the generation of the number
// and needs no rights to read; on file systems without handles the time of birth;
// "" where there is neither. It keeps nothing open. Links are followed.
//
// Expected errors: those of name_to_handle_at(2) and statx(2).
func Birth(path string) (string, error) {
	flags := unix.AT_SYMLINK_FOLLOW
	if kernel.HandleFID.Available() {
		flags |= filesys.HandleFID
	}
	switch id, err := filesys.Identify(unix.AT_FDCWD, path, flags); {
	case err != nil:
		return "", fmt.Errorf("file handle: %w", err)
	case id.HasBirth:
		return fmt.Sprintf("at %d.%d", id.Birth.Sec, id.Birth.Nsec), nil
	default:
		return hex.EncodeToString(id.Handle), nil
	}
}

// OpenFlags are the flags to open the file of d with, which exists. O_ASYNC works
// only when it is set later: open(2), BUGS.
func (d *Description) OpenFlags() int {
	flags := d.Flags &^ (unix.O_CREAT | unix.O_EXCL | unix.O_TRUNC | unix.O_ASYNC)
	if flags&unix.O_TMPFILE == unix.O_TMPFILE { // it contains O_DIRECTORY
		flags &^= unix.O_TMPFILE
	}
	return flags | unix.O_CLOEXEC | unix.O_NOCTTY
}

// OpenPath opens path, as /proc/PID/fd showed it for an open file, in the file tree root ("" is
// ours). There are no symbolic links in such a path, so one that was put there since is not
// followed. The caller closes the descriptor, which is close-on-exec.
//
// Expected errors: those of openat2(2); ELOOP for a link.
func OpenPath(root, path string, flags int, mode uint32) (int, error) {
	dir, err := unix.Open(root+"/", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("file tree: %w", err)
	}
	defer func() { _ = unix.Close(dir) }() // nothing is read through it
	if flags&unix.O_PATH != 0 {
		flags &= unix.O_PATH | unix.O_DIRECTORY | unix.O_NOFOLLOW // others are refused with it
	}
	return openFrom(dir, "."+path, flags, mode)
}
