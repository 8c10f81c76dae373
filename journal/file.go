package journal

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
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

func (f file) is(kind uint16) bool { return f.id != nothing && f.st.Mode&unix.S_IFMT == kind }

// takes returns how many bytes of the disk the file takes.
func (f file) takes() int64 { return int64(f.st.Blocks) * 512 } //nolint:gosec // far from the limit

// last reports whether the file has no other name than this one.
func (f file) last() bool { return f.is(unix.S_IFDIR) || f.st.Nlink <= 1 }

// look returns what a name in a directory leads to, or what a descriptor with an empty
// name stands for. Symbolic links are not followed.
func look(dir int, name string) (file, error) {
	f := file{id: nothing}
	err := unix.Statx(dir, name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH,
		unix.STATX_BASIC_STATS, &f.st)
	if vanished(err) {
		return f, nil
	}
	if err != nil {
		return f, err
	}
	f.id, f.mount, err = identify(dir, name)
	return f, err
}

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

func idOf(id filesys.Identity) fileID {
	if id.Handle == nil {
		return fileID(fmt.Sprintf("%x.%x.%x", id.Ino, id.Birth.Sec, id.Birth.Nsec))
	}
	return handleID(id.Handle)
}

var errOverlay = errors.New("this overlay file system takes a file for another one once it was changed " +
	"(index=on,nfs_export=on would cure that)")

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
	path  string // where it is now
}

func openFolder(dir int, name string) (folder, error) {
	if name == "" {
		name = "."
	}
	fd, err := unix.Openat(dir, name, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return folder{fd: -1}, err
	}
	d := folder{fd: fd}
	if d.id, d.mount, err = identify(fd, ""); err == nil {
		d.path, err = pathOf(fd)
	}
	if err != nil {
		d.close()
		return folder{fd: -1}, err
	}
	return d, nil
}

func (d folder) close() {
	if d.fd >= 0 {
		_ = unix.Close(d.fd)
	}
}

// pathOf returns where the file behind a descriptor is now, as the kernel knows it.
func pathOf(fd int) (string, error) {
	return readLink(unix.AT_FDCWD, procfs.OwnFD(fd))
}

func readLink(dir int, name string) (string, error) {
	buf := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(dir, name, buf)
	if err != nil {
		return "", err
	}
	return string(buf[:n]), nil
}

// below reports whether path is dir or in it.
func below(p, dir string) bool {
	return p == dir || dir != "" && strings.HasPrefix(p, dir) && (dir == "/" || p[len(dir)] == '/')
}

// spot is a name in a directory: where a call makes its change. An open file whose name was removed
// may have other, unknown names: its spot has no name, and the file as dir.
type spot struct {
	dir  folder
	name string
	call string // the name as the program wrote it, with slashes at its end
	v    *volume
}

func (s *spot) path() string { return path.Join(s.dir.path, s.name) }

// in returns a path to a file, for calls that take no directory. With an empty name it is the file
// behind the descriptor.
func in(dir int, name string) string {
	if dir == unix.AT_FDCWD {
		return name
	}
	return path.Join(procfs.OwnFD(dir), name)
}

// at is the name for a call that is made from its directory.
func (s *spot) at() At { return At{Dir: s.dir.fd, Name: s.call} }

func (s *spot) close() { s.dir.close() }

// spot finds the directory that the last part of a name is in. The last part may be
// missing, or be a symbolic link.
//
// Expected errors: those of a look-up, and ErrOutside for what no call can change.
func (j *Journal) spot(at At) (*spot, error) {
	trimmed := strings.TrimRight(at.Name, "/")
	i := strings.LastIndexByte(trimmed, '/') + 1
	s := &spot{name: trimmed[i:], call: at.Name[i:]}
	if s.name == "" || s.name == "." || s.name == ".." {
		return nil, ErrOutside
	}
	var err error
	if s.dir, err = openFolder(at.Dir, trimmed[:i]); err != nil {
		return nil, err
	}
	s.v = j.volume(s)
	return s, nil
}

// spotOf finds the name under which the file behind a descriptor was opened.
//
// Expected errors: ErrOutside when it has none, or is no file of a file system.
func (j *Journal) spotOf(fd int) (*spot, error) {
	want, err := look(fd, "")
	if err != nil {
		return nil, err
	}
	if want.id == nothing { // removed by another node
		return nil, ErrOutside
	}
	p, moves := "", 0
	for range 10 { // it may be renamed while we look
		now, err := pathOf(fd)
		if err != nil {
			return nil, err
		}
		if p != now {
			p, moves = now, moves+1
		}
		if !strings.HasPrefix(p, "/") || p == "/" || want.st.Nlink == 0 || !j.concerns(p) {
			return nil, ErrOutside // we may have no access to its directory
		}
		s, err := j.spot(At{Dir: unix.AT_FDCWD, Name: p})
		if vanished(err) || err == unix.ENOTDIR { // its directory is gone, too
			continue
		}
		if err != nil {
			return nil, err
		}
		if f, err := look(s.dir.fd, s.name); err == nil && f.id == want.id && !isSilly(s.name) {
			return s, nil
		}
		s.close()
		if isSilly(s.name) || strings.HasSuffix(p, " (deleted)") {
			moves = 1
			break
		}
	}
	if moves > 1 || want.is(unix.S_IFDIR) {
		return nil, ErrOutside
	}
	return j.unnamed(fd, p, want) // another node moved it, and this node may never learn where
}

// unnamed makes a spot for a file that was opened by a name that does not lead to it any more.
func (j *Journal) unnamed(fd int, p string, f file) (*spot, error) {
	own, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	s := &spot{dir: folder{fd: own, id: f.id, mount: f.mount, path: p}}
	s.v = j.volume(s)
	return s, nil
}

// target finds the file that a call follows symbolic links to.
func (j *Journal) target(at At, follow bool) (*spot, error) {
	flags := unix.O_PATH | unix.O_CLOEXEC
	if !follow {
		flags |= unix.O_NOFOLLOW
	}
	for again := false; ; again = true {
		fd, err := unix.Openat(at.Dir, at.Name, flags, 0)
		if err != nil {
			return nil, err
		}
		s, err := j.spotOf(fd)
		replaced := errors.Is(err, ErrOutside) && !again && isNameless(fd) // the name may have come from a cache
		if _ = unix.Close(fd); !replaced {
			return s, err
		}
	}
}

// named is target for a call that is then made by name. On a network file system the path of a
// descriptor may be out of date, so the name counts as it is given, unless it is a link.
func (j *Journal) named(at At, follow bool) (*spot, error) {
	if !j.hasRemote() {
		return j.target(at, follow)
	}
	if s, err := j.spot(at); err == nil {
		var st unix.Stat_t
		if s.call == s.name && unix.Fstatat(s.dir.fd, s.name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil && st.Mode&unix.S_IFMT != unix.S_IFLNK {
			return s, nil
		}
		s.close()
	}
	return j.target(at, follow)
}

// isNameless reports whether the file behind a descriptor was removed, here or on another node.
func isNameless(fd int) bool {
	var st unix.Stat_t
	err := unix.Fstat(fd, &st)
	return vanished(err) || err == nil && st.Nlink == 0
}
