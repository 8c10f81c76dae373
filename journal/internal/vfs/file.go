package vfs

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/access"
)

// ID identifies a file within a file system. Inode numbers are reused, so it is the handle by
// which a file server knows the file.
type ID string

// Nothing is the ID of what a free name leads to.
const Nothing ID = "-"

// File is what a name leads to. A symbolic link is a file, too.
type File struct {
	ID    ID
	Mount int // where it is mounted
	Stat  unix.Statx_t
}

// IsSilly reports whether a name is one that an NFS client gives to a file that was removed
// while it is open. It goes when the file is closed.
func IsSilly(name string) bool { return strings.HasPrefix(name, ".nfs") }

// Is reports whether there is a file, and it is of a kind such as S_IFREG.
func (f File) Is(kind uint16) bool { return f.ID != Nothing && f.Stat.Mode&unix.S_IFMT == kind }

// Takes returns how many bytes of the disk the file takes.
func (f File) Takes() int64 { return int64(f.Stat.Blocks) * 512 } //nolint:gosec // far from the limit

// Last reports whether the file has no other name than this one.
func (f File) Last() bool { return f.Is(unix.S_IFDIR) || f.Stat.Nlink <= 1 }

// Identifier returns the ID and the mount of what a name leads to.
type Identifier func(dir int, name string) (ID, int, error)

// Look returns what a name in a directory leads to, or what a descriptor with an empty
// name stands for. Symbolic links are not followed.
func (d Dir) Look(name string) (File, error) { return d.Stat(name, 0) }

// Stat is Look with a flag of statx(2) that says whether a file server is asked.
func (d Dir) Stat(name string, sync int) (File, error) {
	f := File{ID: Nothing}
	err := unix.Statx(d.FD, name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH|sync, unix.STATX_BASIC_STATS, &f.Stat)
	if Vanished(err) {
		return f, nil
	}
	if err != nil {
		return f, err
	}
	f.ID, f.Mount, err = d.Identify(name)
	return f, err
}

// Identify returns the ID and the mount of what a name leads to, with the IDs of the directory's volume.
func (d Dir) Identify(name string) (ID, int, error) {
	if d.IDs == nil {
		return Identify(d.FD, name)
	}
	return d.IDs(d.FD, name)
}

// Look is Dir.Look where the ID is not compared with those of a volume.
func Look(dir int, name string) (File, error) { return Dir{FD: dir}.Look(name) }

// IdentifyByInode is for file systems whose handles change when a file is moved, as those of BeeGFS do.
func IdentifyByInode(dir int, name string) (ID, int, error) {
	var st unix.Statx_t
	const how = unix.AT_SYMLINK_NOFOLLOW | unix.AT_EMPTY_PATH | unix.AT_STATX_DONT_SYNC
	id, mount, err := Identify(dir, name)
	if err != nil || id == Nothing {
		return id, mount, err
	}
	if err := unix.Statx(dir, name, how, unix.STATX_INO|unix.STATX_BTIME, &st); Vanished(err) {
		return Nothing, 0, nil
	} else if err != nil {
		return Nothing, 0, err
	}
	return IDOf(filesys.Identity{Ino: st.Ino, Birth: st.Btime}), mount, nil
}

// Identify is the Identifier that uses file handles.
func Identify(dir int, name string) (ID, int, error) {
	id, err := filesys.Identify(dir, name, unix.AT_EMPTY_PATH)
	switch {
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ESTALE): // removed just now, or on another node
		return Nothing, 0, nil
	case err != nil:
		return Nothing, 0, err
	}
	return IDOf(id), id.Mount, nil
}

// IDOf encodes a handle, or else an inode number and birth time.
func IDOf(id filesys.Identity) ID {
	if id.Handle == nil {
		return ID(fmt.Sprintf("%x.%x.%x", id.Ino, id.Birth.Sec, id.Birth.Nsec))
	}
	return HandleID(id.Handle)
}

// ErrOverlay is the answer of TellsApart for an overlay without handles.
var ErrOverlay = errors.New("this overlay file system takes a file for another one once it was changed " +
	"(index=on,nfs_export=on would cure that)")

// ErrFUSE is the answer of TellsApart for FUSE.
var ErrFUSE = errors.New("this file system (FUSE, such as sshfs or virtiofs) may take a file for another one after a while")

// TellsApart refuses a file system on which a file of the epoch could not be recognised later: FUSE
// handles change when the kernel forgets a file, and on an overlay without handles a file of a
// lower layer gets a new birth time at its first change.
func TellsApart(d Dir) error {
	fs, err := filesys.StatFD(d.FD)
	switch fs.Kind {
	case filesys.FUSE:
		return ErrFUSE
	case filesys.Overlay:
		if id, _ := filesys.Identify(d.FD, "", unix.AT_EMPTY_PATH); id.Handle == nil {
			return ErrOverlay
		}
	}
	return err
}

// HandleID encodes a handle, short enough for a file name.
func HandleID(b []byte) ID {
	if len(b) > 24 {
		sum := sha256.Sum256(b)
		b = sum[:16]
	}
	return ID(hex.EncodeToString(b))
}

// Dir is an open directory (O_PATH).
type Dir struct {
	FD    int
	ID    ID
	Mount int
	Path  string     // where it is now
	IDs   Identifier // of its volume; nil: by handles
}

// OpenDir opens a directory whose files are identified by handles.
func OpenDir(dir int, name string) (Dir, error) { return Dir{FD: dir}.Open(name) }

// Open opens a directory relative to this one.
func (d Dir) Open(name string) (Dir, error) {
	fd, err := unix.Openat(d.FD, cmp.Or(name, "."), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return Dir{FD: -1}, err
	}
	return d.IDs.dir(fd)
}

// dir takes over a descriptor.
func (ids Identifier) dir(fd int) (_ Dir, err error) {
	d := Dir{FD: fd, IDs: ids}
	if d.ID, d.Mount, err = d.Identify(""); err == nil {
		d.Path, err = PathOf(fd)
	}
	if err != nil {
		d.Close()
		return Dir{FD: -1}, err
	}
	return d, nil
}

// Close closes the directory, if it is open.
func (d Dir) Close() {
	if d.FD >= 0 {
		_ = unix.Close(d.FD)
	}
}

// errTooDeep is no errno, as the program's own call may well succeed.
var errTooDeep = errors.New("its path has over 4096 bytes; use a flatter tree")

// PathOf returns where the file behind a descriptor is now, as the kernel knows it.
func PathOf(fd int) (string, error) {
	path, err := ReadLink(unix.AT_FDCWD, procfs.OwnFD(fd))
	if errors.Is(err, unix.ENAMETOOLONG) {
		err = errTooDeep
	}
	return path, err
}

// ReadLink is readlinkat(2).
func ReadLink(dir int, name string) (string, error) {
	var buf [unix.PathMax]byte
	n, err := unix.Readlinkat(dir, name, buf[:])
	if err != nil {
		return "", err
	}
	return string(buf[:n]), nil
}

// Below reports whether path is dir or in it.
func Below(p, dir string) bool {
	return p == dir || dir != "" && strings.HasPrefix(p, dir) && (dir == "/" || p[len(dir)] == '/')
}

// PathIn returns a path to a file, for calls that take no directory. With an empty name it is the file
// behind the descriptor.
func PathIn(dir int, name string) string {
	if dir == unix.AT_FDCWD {
		return name
	}
	return path.Join(procfs.OwnFD(dir), name)
}

// IsNameless reports whether the file behind a descriptor was removed, here or on another node.
func IsNameless(fd int) bool {
	var st unix.Stat_t
	err := unix.Fstat(fd, &st)
	return Vanished(err) || err == nil && st.Nlink == 0
}

// Ctime returns the time of the last status change, in nanoseconds.
func (f File) Ctime() int64 { return f.Stat.Ctime.Sec*int64(time.Second) + int64(f.Stat.Ctime.Nsec) }

// Stamp returns the length and the time of last change.
func (f File) Stamp() Stamp {
	return Stamp{Size: int64(f.Stat.Size), Mtime: f.Stat.Mtime.Sec*int64(time.Second) + int64(f.Stat.Mtime.Nsec)}
}

// Stamp tells versions of a file apart.
type Stamp = access.Stamp

// Found is a regular file as package access takes it.
func (f File) Found() access.File {
	if !f.Is(unix.S_IFREG) {
		return access.File{}
	}
	return access.File{ID: string(f.ID), Stamp: f.Stamp()}
}

// IsRemoved reports whether a directory, which is at path, has no name any more.
func IsRemoved(dir int, path string) bool {
	return strings.HasSuffix(path, " (deleted)") && IsNameless(dir)
}

// Digest returns a file name that stands for a text.
func Digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return string(HandleID(sum[:]))
}
