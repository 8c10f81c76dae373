package witness

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/internal/call"
)

// A caller in a container has other mounts than init. Its names are resolved in its own file tree, and replaced
// by the paths that the same files have for init. Calls on files that only the container has, and calls that its
// mounts forbid, are left to the kernel.

// translate returns init's name for a name of a contained caller.
func (r *request) translate(at journal.At) journal.At {
	name, err := r.nameForInit(at)
	if err == nil {
		return journal.At{Dir: unix.AT_FDCWD, Name: name}
	}
	switch {
	case errors.Is(err, unix.EACCES) && r.Thread.HasOurCapabilities(), errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENOTDIR),
		errors.Is(err, unix.ENAMETOOLONG):
		r.fail(intercept.ErrInvalid)
	default:
		r.fail(err)
	}
	return journal.At{Dir: none}
}

func (r *request) nameForInit(at journal.At) (string, error) {
	dir, last, err := r.Thread.Walk(at.Dir, at.Name, r.followsLast(len(r.names)))
	if err != nil {
		return "", err
	}
	if name := r.Thread.ReadLink(unix.AT_FDCWD, procfs.OwnFD(dir)) + "/" + last; strings.HasPrefix(name, "/proc/") {
		return name, nil
	}
	bare := strings.TrimRight(last, "/")
	file, missing := r.Thread.OpenPath(dir, bare, unix.O_NOFOLLOW)
	rest := "/" + last
	if r.op.OnNames() {
		mount := mountOf(dir)
		if r.mount = cmp.Or(r.mount, mount); r.mount != mount || missing == nil && mountOf(file) != mount {
			return "", intercept.ErrInvalid // EXDEV, EBUSY
		}
	} else if missing == nil { // it may be a mount point
		dir, rest = file, last[len(bare):]
	}
	var fs unix.Statfs_t
	if !r.onlyReads() && unix.Fstatfs(dir, &fs) == nil && fs.Flags&unix.ST_RDONLY != 0 {
		return "", intercept.ErrInvalid
	}
	name, err := r.pathForInit(dir)
	fails := r.op == call.Unlink && missing != nil || r.op == call.Make && missing == nil // as in mkdir -p
	if errors.Is(err, intercept.ErrInvalid) && !r.onlyReads() && !fails && r.outlivesContainer(dir) {
		r.w.files.NoteInContainer(r.Thread.ReadLink(unix.AT_FDCWD, procfs.OwnFD(dir)) + rest)
	}
	if name == "/" {
		rest = strings.TrimPrefix(rest, "/")
	}
	return name + rest, err
}

// pathForInit returns the path of a file that was opened through the mounts of the caller or of init.
//
// Expected errors: intercept.ErrInvalid if it has none; those of reading /proc; one if the mount tables lead to another file.
func (r *request) pathForInit(fd int) (string, error) {
	name := r.Thread.ReadLink(unix.AT_FDCWD, procfs.OwnFD(fd))
	if !path.IsAbs(name) {
		return "", intercept.ErrInvalid
	}
	if leadsTo(name, fd) {
		return name, nil
	}
	theirs, err := procfs.Mounts(r.Thread.ID)
	ours, err2 := procfs.Mounts(procfs.Self)
	if err := errors.Join(err, err2); err != nil {
		return "", err
	}
	m := procfs.MountTable(theirs).ByID(mountOf(fd))
	if m == nil {
		return "", intercept.ErrInvalid
	}
	switch here := procfs.MountTable(ours).Locate(m, name); {
	case here != "" && leadsTo(here, fd):
		return here, nil
	case here == "", strings.HasSuffix(here, " (deleted)"):
		return "", intercept.ErrInvalid
	case r.isSourceOf(procfs.MountTable(ours).Locate(m, m.Point), m): // another process is replacing the file
		return here, nil
	}
	return "", fmt.Errorf("%s in its container was not found on the node", name)
}

// isSourceOf reports whether init's path name leads to the root of one of the caller's mounts.
func (r *request) isSourceOf(name string, m *procfs.Mount) bool {
	root, err := r.Thread.OpenLink(r.Thread.ID, "root")
	if err == nil {
		root, err = r.Thread.OpenPath(root, "."+m.Point, unix.O_NOFOLLOW)
	}
	return err == nil && name != "" && leadsTo(name, root)
}

// outlivesContainer reports whether changes to a file that only the caller's container has are stored on a disk, as
// in an overlay or an image. Apptainer's --writable-tmpfs is an overlay in memory.
func (r *request) outlivesContainer(fd int) bool {
	mounts, _ := procfs.Mounts(r.Thread.ID) // it has ended
	m := procfs.MountTable(mounts).ByID(mountOf(fd))
	return m != nil && (m.Type == "overlay" && !strings.Contains(m.SuperOptions, "/session/tmpfs/") || strings.HasPrefix(m.Type, "fuse"))
}

// fileForInit returns a descriptor of the same file that has init's path, by which the journal knows files;
// none if only the caller's container has the file.
func (r *request) fileForInit(fd int) int {
	if !r.Thread.Contained() {
		return fd
	}
	name, err := r.pathForInit(fd)
	if err == nil && name != r.Thread.ReadLink(unix.AT_FDCWD, procfs.OwnFD(fd)) {
		if ours, err := r.Thread.OpenPath(unix.AT_FDCWD, name, unix.O_NOFOLLOW); err == nil {
			return ours
		}
	}
	if errors.Is(err, intercept.ErrInvalid) {
		if theirs, _ := procfs.Mounts(r.Thread.ID); procfs.MountTable(theirs).ByID(mountOf(fd)) != nil {
			return none
		}
	}
	return fd
}

// leadsTo reports whether name leads to the file of fd. It does not make a file server flush the file.
func leadsTo(name string, fd int) bool {
	const how = unix.AT_STATX_DONT_SYNC | unix.AT_SYMLINK_NOFOLLOW | unix.AT_EMPTY_PATH
	var a, b unix.Statx_t
	return unix.Statx(unix.AT_FDCWD, name, how, unix.STATX_INO, &a) == nil && unix.Statx(fd, "", how, unix.STATX_INO, &b) == nil &&
		a.Ino == b.Ino && a.Dev_major == b.Dev_major && a.Dev_minor == b.Dev_minor
}

// mountOf returns the id of the mount through which fd was opened, 0 if that is not known.
func mountOf(fd int) int {
	info, err := procfs.ReadFDInfo(procfs.Self, fd)
	if err != nil {
		return 0
	}
	return info.MountID
}
