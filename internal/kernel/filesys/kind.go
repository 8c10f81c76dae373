// Package filesys holds what depends on the file system: which kind it is, what identifies a file
// on it, and how to reach a file's contents.
package filesys

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// Kind is the type of a file system, as statfs(2) reports it. 0 means that it could not be asked.
//
// A kind may be neither Local nor have a NetworkName: ZFS and FUSE, for example. Code whose
// correctness depends on the absence of other machines asks Local. Code that refuses or warns asks
// NetworkName, so that an unknown disk stays usable.
type Kind uint32

// Kinds that need special treatment.
const (
	FUSE    Kind = unix.FUSE_SUPER_MAGIC
	Mqueue  Kind = 0x19800202 // POSIX message queues
	NFS     Kind = unix.NFS_SUPER_MAGIC
	Overlay Kind = unix.OVERLAYFS_SUPER_MAGIC
	Pipefs  Kind = unix.PIPEFS_MAGIC
	Tmpfs   Kind = unix.TMPFS_MAGIC
)

// Magic numbers that package unix lacks come from the file systems' own sources.
var networkNames = map[Kind]string{
	NFS:                   "NFS",
	unix.V9FS_MAGIC:       "9p",
	unix.CEPH_SUPER_MAGIC: "Ceph",
	unix.CIFS_SUPER_MAGIC: "SMB",
	unix.SMB2_SUPER_MAGIC: "SMB",
	unix.AFS_SUPER_MAGIC:  "AFS",
	0x0BD00BD0:            "Lustre",
	0x47504653:            "GPFS",
	0x19830326:            "BeeGFS",
}

// NetworkName names a kind that is known to be shared between machines, and is "" for any other.
func (k Kind) NetworkName() string { return networkNames[k] }

// Local reports whether it is known that no other machine writes to such a file system.
func (k Kind) Local() bool {
	return slices.Contains([]Kind{unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC, Tmpfs, Overlay}, k)
}

// InMemory reports whether the files take RAM.
func (k Kind) InMemory() bool { return k == Tmpfs || k == unix.RAMFS_MAGIC }

// KindAt returns the kind of the file system that path is on.
func KindAt(path string) Kind {
	fs, _ := Stat(path)
	return fs.Kind
}

// KindOf is KindAt for a descriptor.
func KindOf(fd int) Kind {
	fs, _ := StatFD(fd)
	return fs.Kind
}

// Info describes a file system.
type Info struct {
	Kind       Kind
	Size, Free uint64 // bytes; Size is 0 if there is no limit, Free is for unprivileged users
}

func infoOf(st *unix.Statfs_t) Info {
	return Info{Kind(st.Type), st.Blocks * uint64(st.Bsize), st.Bavail * uint64(st.Bsize)}
}

// Stat describes the file system that path is on. An error is the errno of statfs(2).
func Stat(path string) (Info, error) {
	var st unix.Statfs_t
	err := unix.Statfs(path, &st)
	return infoOf(&st), err
}

// StatFD is Stat for a descriptor.
func StatFD(fd int) (Info, error) {
	var st unix.Statfs_t
	err := unix.Fstatfs(fd, &st)
	return infoOf(&st), err
}

// Nearest describes the file system where path is or would be made. existing is path, or its
// nearest ancestor that exists.
func Nearest(path string) (existing string, fs Info, err error) {
	fs, err = Stat(path)
	if parent := filepath.Dir(path); errors.Is(err, unix.ENOENT) && parent != path {
		return Nearest(parent)
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return path, fs, err
}
