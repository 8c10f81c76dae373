package store

import (
	"crypto/rand"
	"errors"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// Parallel file systems differ in ways that their type does not tell, so they are tried.

// Movable reports whether files and directories can move from one directory to another of its mount. They cannot between
// quota trees: projects of Lustre and XFS, filesets of GPFS, CephFS directories with a quota. In doubt they can.
func Movable(from, to vfs.Dir) bool {
	if from.ID == to.ID {
		return true
	}
	name := PlacePrefix + "probe-" + rand.Text()
	// A file without a name leaves no trace in the first directory.
	if fd, err := unix.Openat(from.FD, ".", unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600); err == nil {
		defer unix.Close(fd)
		if unix.Linkat(unix.AT_FDCWD, vfs.PathIn(fd, ""), to.FD, name, unix.AT_SYMLINK_FOLLOW) == nil {
			_ = unix.Unlinkat(to.FD, name, 0) // it is empty
			return true
		}
	}
	if unix.Mkdirat(from.FD, name, 0o700) != nil {
		return true
	}
	err := unix.Renameat(from.FD, name, to.FD, name)
	if err == nil {
		from = to
	}
	_ = unix.Unlinkat(from.FD, name, unix.AT_REMOVEDIR) // likewise
	return !errors.Is(err, unix.EXDEV)
}

// TakesFilesOf reports whether the journal can keep files of a directory.
func (v *Volume) TakesFilesOf(d vfs.Dir) bool {
	return v.Mount == d.Mount && !v.LogOnly && Movable(d, v.Place)
}

// idsLink is beside the epochs, and says what the IDs of files are made of. Absent means handles.
const (
	idsLink  = "ids"
	byHandle = "handle"
	byInode  = "inode"
)

// chooseIDs sets v.ids. The first process in a new place finds out whether a handle survives a move to another directory.
func (v *Volume) chooseIDs() error {
	v.IDs = v.Handles
	text, err := vfs.ReadLink(v.Place.FD, idsLink)
	if all, _ := v.Epochs(); vfs.Vanished(err) && len(all) == 0 {
		if text = byHandle; !v.handlesLast() {
			text = byInode
		}
		if err = v.Disk.Symlink(text, v.Place.FD, idsLink); errors.Is(err, unix.EEXIST) {
			text, err = vfs.ReadLink(v.Place.FD, idsLink)
		}
	}
	if text == byInode {
		v.IDs = vfs.IdentifyByInode
	} else if vfs.Vanished(err) || vfs.IsFull(err) {
		err = nil
	}
	return err
}

func (v *Volume) handlesLast() bool {
	name, place := "probe-"+rand.Text(), v.At(v.Place.FD)
	if unix.Mkdirat(place.FD, name, 0o700) != nil {
		return true
	}
	before, _, _ := place.Identify(name)
	if unix.Renameat(place.FD, name, place.FD, path.Join(Gone, name)) == nil {
		name = path.Join(Gone, name)
	}
	after, _, _ := place.Identify(name)
	_ = unix.Unlinkat(place.FD, name, unix.AT_REMOVEDIR) // it is empty
	return before == after
}

// ReadIdentifier returns how the journals in a place identify files; nil is by handles.
func ReadIdentifier(dir int, place string) vfs.Identifier {
	if text, _ := vfs.ReadLink(dir, path.Join(place, idsLink)); text == byInode {
		return vfs.IdentifyByInode
	}
	return nil
}
