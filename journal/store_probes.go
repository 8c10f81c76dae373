package journal

import (
	"crypto/rand"
	"errors"
	"path"

	"golang.org/x/sys/unix"
)

// Parallel file systems differ in ways that their type does not tell, so they are tried.

// movable reports whether files and directories can move from one directory to another of its mount. They cannot between
// quota trees: projects of Lustre and XFS, filesets of GPFS, CephFS directories with a quota. In doubt they can.
func movable(from, to folder) bool {
	if from.id == to.id {
		return true
	}
	name := placePrefix + "probe-" + rand.Text()
	// A file without a name leaves no trace in the first directory.
	if fd, err := unix.Openat(from.fd, ".", unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600); err == nil {
		defer unix.Close(fd)
		if unix.Linkat(unix.AT_FDCWD, in(fd, ""), to.fd, name, unix.AT_SYMLINK_FOLLOW) == nil {
			_ = unix.Unlinkat(to.fd, name, 0) // it is empty
			return true
		}
	}
	if unix.Mkdirat(from.fd, name, 0o700) != nil {
		return true
	}
	err := unix.Renameat(from.fd, name, to.fd, name)
	if err == nil {
		from = to
	}
	_ = unix.Unlinkat(from.fd, name, unix.AT_REMOVEDIR) // likewise
	return !errors.Is(err, unix.EXDEV)
}

// takesFilesOf reports whether the journal can keep files of a directory.
func (v *diskVolume) takesFilesOf(d folder) bool {
	return v.mount == d.mount && !v.logOnly && movable(d, v.place)
}

// idsLink is beside the epochs, and says what the IDs of files are made of. Absent means handles.
const (
	idsLink  = "ids"
	byHandle = "handle"
	byInode  = "inode"
)

// chooseIDs sets v.ids. The first process in a new place finds out whether a handle survives a move to another directory.
func (v *diskVolume) chooseIDs() error {
	v.ids = v.handles
	text, err := readLink(v.place.fd, idsLink)
	if all, _ := v.epochs(); vanished(err) && len(all) == 0 {
		if text = byHandle; !v.handlesLast() {
			text = byInode
		}
		if err = v.disk.symlink(text, v.place.fd, idsLink); errors.Is(err, unix.EEXIST) {
			text, err = readLink(v.place.fd, idsLink)
		}
	}
	if text == byInode {
		v.ids = identifyByInode
	} else if vanished(err) || isFull(err) {
		err = nil
	}
	return err
}

func (v *diskVolume) handlesLast() bool {
	name, place := "probe-"+rand.Text(), v.at(v.place.fd)
	if unix.Mkdirat(place.fd, name, 0o700) != nil {
		return true
	}
	before, _, _ := place.identify(name)
	if unix.Renameat(place.fd, name, place.fd, path.Join(gone, name)) == nil {
		name = path.Join(gone, name)
	}
	after, _, _ := place.identify(name)
	_ = unix.Unlinkat(place.fd, name, unix.AT_REMOVEDIR) // it is empty
	return before == after
}

// readIdentifier returns how the journals in a place identify files; nil is by handles.
func readIdentifier(dir int, place string) identifier {
	if text, _ := readLink(dir, path.Join(place, idsLink)); text == byInode {
		return identifyByInode
	}
	return nil
}
