// Package mask hides directories of checkpoints from a batch script, which may search, copy or empty the
// directory that they are in. A mask is an empty file system in which nothing can be created. What it covers
// is mounted in [Spool], where lampause's own commands find it.
package mask

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
)

// Spool has the masked directories under their base names. It exists only in the job's mount namespace.
const Spool = "/var/spool/lampause"

// Mount masks dir. The mask has no free inode, but is not read-only, so that chmod -R succeeds.
//
// Precondition: Spool is a directory of this mount namespace alone.
// Expected errors: fs.ErrNotExist and fs.ErrPermission, of dir.
func Mount(dir string) error {
	moved := filepath.Join(Spool, filepath.Base(dir))
	err := os.Mkdir(moved, 0o700)
	if err == nil {
		err = unix.Mount(dir, moved, "", unix.MS_BIND|unix.MS_REC, "")
	}
	if err == nil {
		err = unix.Mount("lam", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "nr_inodes=1,mode=755")
	}
	if err != nil {
		return fmt.Errorf("hide %s: %w", dir, err)
	}
	return nil
}

// Is reports whether path leads to a mask.
func Is(path string) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && st.Files == 1 && filesys.KindAt(path) == filesys.Tmpfs
}

// Reach returns the path by which this process finds a file that may be masked.
func Reach(path string) string {
	for dir, below := filepath.Clean(path), ""; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if below = filepath.Join(filepath.Base(dir), below); Is(dir) {
			return filepath.Join(Spool, below)
		}
	}
	return path
}

// Jobs is Reach for a directory of jobs, which may be masked one by one. It then has only those.
func Jobs(dir string) string {
	moved, _ := os.ReadDir(Spool) // none outside of a job
	if slices.ContainsFunc(moved, func(e fs.DirEntry) bool { return Is(filepath.Join(dir, e.Name())) }) {
		return Spool
	}
	return Reach(dir)
}
