package vfs

import (
	"path"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// IsRemote reports whether a directory is on a network file system.
func IsRemote(place Dir) bool { return !filesys.KindOf(place.FD).Local() }

// BootID returns a short text that differs between machines, and between their boots.
var BootID = sync.OnceValue(func() string {
	boot, _ := procfs.BootID() // without it the directory alone decides
	return boot[:min(len(boot), 8)]
})

// StatFresh gets a file's attributes from the server. For a directory it also makes the node revalidate
// the names that it has cached.
func StatFresh(dir int, name string) (unix.Statx_t, error) {
	var st unix.Statx_t
	err := unix.Statx(dir, name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &st)
	return st, err
}

// AskAgain makes an NFS client ask its server what a name leads to. Refreshing the directory is not
// enough: when a file is reopened through /proc, Linux 6.12 trusts the cached name, even if another
// node has given that name to another file. The client always asks before it creates a link, and
// linking a directory always fails.
func AskAgain(dir int, name string) {
	_ = unix.Linkat(dir, path.Dir(name)+"/.", dir, name, 0)
}

// Uncache makes this node forget a directory that another one has removed. The kernel does that only
// when a call finds it stale by its path.
func (d Dir) Uncache() { _, _ = StatFresh(unix.AT_FDCWD, d.Path) }
