package process

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Without O_TMPFILE, as on Lustre, a deleted file still comes back in its directory, not in memory.
func TestDeletedFileWithoutTmpfile(t *testing.T) {
	dir := t.TempDir()
	fd, err := makeDeleted(func(path string, flags int, mode uint32) (int, error) {
		if flags&unix.O_TMPFILE == unix.O_TMPFILE {
			return -1, unix.EOPNOTSUPP
		}
		return unix.Open(path, flags|unix.O_CLOEXEC, mode)
	}, &image.Object{Kind: image.ObjectDeleted, Name: dir + "/scratch", Mode: 0o600})
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if link, err := os.Readlink(procfs.OwnFD(fd)); err != nil || filepath.Dir(link) != dir {
		t.Errorf("it is %s (%v), want a file in %s", link, err, dir)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("names are left: %v, %v", left, err)
	}
}
