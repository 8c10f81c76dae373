package journal

import (
	"path"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// isRemote reports whether a directory is on a network file system.
func isRemote(place folder) bool { return !filesys.KindOf(place.fd).Local() }

// bootID returns a short text that differs between machines, and between their boots.
var bootID = sync.OnceValue(func() string {
	boot, _ := procfs.BootID() // without it the directory alone decides
	return boot[:min(len(boot), 8)]
})

// fresh gets a file's attributes from the server. For a directory it also makes the node revalidate
// the names that it has cached.
func fresh(dir int, name string) (unix.Statx_t, error) {
	var st unix.Statx_t
	err := unix.Statx(dir, name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &st)
	return st, err
}

// askAgain makes an NFS client ask its server what a name leads to. Refreshing the directory is not
// enough: when a file is reopened through /proc, Linux 6.12 trusts the cached name, even if another
// node has given that name to another file. The client always asks before it creates a link, and
// linking a directory always fails.
func askAgain(dir int, name string) {
	_ = unix.Linkat(dir, path.Dir(name)+"/.", dir, name, 0)
}

// uncache makes this node forget a directory that another one has removed. The kernel does that only
// when a call finds it stale by its path.
func (d folder) uncache() { _, _ = fresh(unix.AT_FDCWD, d.path) }
