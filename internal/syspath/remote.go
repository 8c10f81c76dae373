package syspath

import "golang.org/x/sys/unix"

// IsRemote reports whether other machines may write to the file system of a descriptor. That is assumed of
// any type that is not known to be local.
func IsRemote(fd int) bool {
	var fs unix.Statfs_t
	_ = unix.Fstatfs(fd, &fs) // then the type is not known
	switch fs.Type {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.TMPFS_MAGIC, unix.F2FS_SUPER_MAGIC, unix.OVERLAYFS_SUPER_MAGIC:
		return false
	}
	return true
}
