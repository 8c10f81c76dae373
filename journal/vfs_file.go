package journal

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

// fileID identifies a file within a file system. Inode numbers are reused, so it is the handle by
// which a file server knows the file.
type fileID string

// nothing is the ID of what a free name leads to.
const nothing fileID = "-"

// file is what a name leads to. A symbolic link is a file, too.
type file struct {
	id    fileID
	mount int // where it is mounted
	st    unix.Statx_t
}

// isSilly reports whether a name is one that an NFS client gives to a file that was removed
// while it is open. It goes when the file is closed.
func isSilly(name string) bool { return strings.HasPrefix(name, ".nfs") }

// is reports whether there is a file, and it is of a kind such as S_IFREG.
func (f file) is(kind uint16) bool { return f.id != nothing && f.st.Mode&unix.S_IFMT == kind }

// takes returns how many bytes of the disk the file takes.
func (f file) takes() int64 { return int64(f.st.Blocks) * 512 } //nolint:gosec // far from the limit

// last reports whether the file has no other name than this one.
func (f file) last() bool { return f.is(unix.S_IFDIR) || f.st.Nlink <= 1 }

// identifier returns the ID and the mount of what a name leads to.
type identifier func(dir int, name string) (fileID, int, error)

// look returns what a name in a directory leads to, or what a descriptor with an empty
// name stands for. Symbolic links are not followed.
func (d folder) look(name string) (file, error) { return d.stat(name, 0) }

// stat is Look with a flag of statx(2) that says whether a file server is asked.
func (d folder) stat(name string, sync int) (file, error) {
	f := file{id: nothing}
	err := unix.Statx(d.fd, name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH|sync, unix.STATX_BASIC_STATS, &f.st)
	if vanished(err) {
		return f, nil
	}
	if err != nil {
		return f, err
	}
	f.id, f.mount, err = d.identify(name)
	return f, err
}

// identify returns the ID and the mount of what a name leads to, with the IDs of the directory's volume.
func (d folder) identify(name string) (fileID, int, error) {
	if d.ids == nil {
		return identify(d.fd, name)
	}
	return d.ids(d.fd, name)
}

// look is Dir.Look where the ID is not compared with those of a volume.
func look(dir int, name string) (file, error) { return folder{fd: dir}.look(name) }

// identifyByInode is for file systems whose handles change when a file is moved, as those of BeeGFS do.
func identifyByInode(dir int, name string) (fileID, int, error) {
	var st unix.Statx_t
	const how = unix.AT_SYMLINK_NOFOLLOW | unix.AT_EMPTY_PATH | unix.AT_STATX_DONT_SYNC
	id, mount, err := identify(dir, name)
	if err != nil || id == nothing {
		return id, mount, err
	}
	if err := unix.Statx(dir, name, how, unix.STATX_INO|unix.STATX_BTIME, &st); vanished(err) {
		return nothing, 0, nil
	} else if err != nil {
		return nothing, 0, err
	}
	return idOf(filesys.Identity{Ino: st.Ino, Birth: st.Btime}), mount, nil
}

// identify is the Identifier that uses file handles.
func identify(dir int, name string) (fileID, int, error) {
	id, err := filesys.Identify(dir, name, unix.AT_EMPTY_PATH)
	switch {
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ESTALE): // removed just now, or on another node
		return nothing, 0, nil
	case err != nil:
		return nothing, 0, err
	}
	return idOf(id), id.Mount, nil
}

// idOf encodes a handle, or else an inode number and birth time.
func idOf(id filesys.Identity) fileID {
	if id.Handle == nil {
		return fileID(fmt.Sprintf("%x.%x.%x", id.Ino, id.Birth.Sec, id.Birth.Nsec))
	}
	return handleID(id.Handle)
}

// errOverlay is the answer of TellsApart for an overlay without handles.
var errOverlay = errors.New("this overlay file system takes a file for another one once it was changed " +
	"(index=on,nfs_export=on would cure that)")

// errFUSE is the answer of TellsApart for FUSE.
var errFUSE = errors.New("this file system (FUSE, such as sshfs or virtiofs) may take a file for another one after a while")

// tellsApart refuses a file system on which a file of the epoch could not be recognised later: FUSE
// handles change when the kernel forgets a file, and on an overlay without handles a file of a
// lower layer gets a new birth time at its first change.
func tellsApart(d folder) error {
	fs, err := filesys.StatFD(d.fd)
	switch fs.Kind {
	case filesys.FUSE:
		return errFUSE
	case filesys.Overlay:
		if id, _ := filesys.Identify(d.fd, "", unix.AT_EMPTY_PATH); id.Handle == nil {
			return errOverlay
		}
	}
	return err
}

// handleID encodes a handle, short enough for a file name.
func handleID(b []byte) fileID {
	if len(b) > 24 {
		sum := sha256.Sum256(b)
		b = sum[:16]
	}
	return fileID(hex.EncodeToString(b))
}

// folder is an open directory (O_PATH).
type folder struct {
	fd    int
	id    fileID
	mount int
	path  string     // where it is now
	ids   identifier // of its volume; nil: by handles
}

// openFolder opens a directory whose files are identified by handles.
func openFolder(dir int, name string) (folder, error) { return folder{fd: dir}.open(name) }

// open opens a directory relative to this one.
func (d folder) open(name string) (folder, error) {
	fd, err := unix.Openat(d.fd, cmp.Or(name, "."), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return folder{fd: -1}, err
	}
	return d.ids.folder(fd)
}

// folder takes over a descriptor.
func (ids identifier) folder(fd int) (_ folder, err error) {
	d := folder{fd: fd, ids: ids}
	if d.id, d.mount, err = d.identify(""); err == nil {
		d.path, err = pathOf(fd)
	}
	if err != nil {
		d.close()
		return folder{fd: -1}, err
	}
	return d, nil
}

// close closes the directory, if it is open.
func (d folder) close() {
	if d.fd >= 0 {
		_ = unix.Close(d.fd)
	}
}

// pathOf returns where the file behind a descriptor is now, as the kernel knows it.
func pathOf(fd int) (string, error) {
	return readLink(unix.AT_FDCWD, procfs.OwnFD(fd))
}

// readLink is readlinkat(2).
func readLink(dir int, name string) (string, error) {
	var buf [unix.PathMax]byte
	n, err := unix.Readlinkat(dir, name, buf[:])
	if err != nil {
		return "", err
	}
	return string(buf[:n]), nil
}

// below reports whether path is dir or in it.
func below(p, dir string) bool {
	return p == dir || dir != "" && strings.HasPrefix(p, dir) && (dir == "/" || p[len(dir)] == '/')
}

// in returns a path to a file, for calls that take no directory. With an empty name it is the file
// behind the descriptor.
func in(dir int, name string) string {
	if dir == unix.AT_FDCWD {
		return name
	}
	return path.Join(procfs.OwnFD(dir), name)
}

// isNameless reports whether the file behind a descriptor was removed, here or on another node.
func isNameless(fd int) bool {
	var st unix.Stat_t
	err := unix.Fstat(fd, &st)
	return vanished(err) || err == nil && st.Nlink == 0
}

// ctime returns the time of the last status change, in nanoseconds.
func (f file) ctime() int64 { return f.st.Ctime.Sec*int64(time.Second) + int64(f.st.Ctime.Nsec) }

// stamp returns the length and the time of last change.
func (f file) stamp() stamp {
	return stamp{Size: int64(f.st.Size), Mtime: f.st.Mtime.Sec*int64(time.Second) + int64(f.st.Mtime.Nsec)}
}

// stamp tells versions of a file apart.
type stamp = access.Stamp

// found is a regular file as package access takes it.
func (f file) found() access.File {
	if !f.is(unix.S_IFREG) {
		return access.File{}
	}
	return access.File{ID: string(f.id), Stamp: f.stamp()}
}

// isRemoved reports whether a directory, which is at path, has no name any more.
func isRemoved(dir int, path string) bool {
	return strings.HasSuffix(path, " (deleted)") && isNameless(dir)
}

// digest returns a file name that stands for a text.
func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return string(handleID(sum[:]))
}
