package filesys

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// LowSpace is the free space below which a disk counts as full: a node's log and its first images would not fit.
const LowSpace = 64 << 20

// FindUsable returns dir, or else a directory of a similar name beside it, or in the first of other parents that has
// room. Anybody can take a name in /tmp, or fill it. Without any room it returns dir.
func FindUsable(dir string, parents ...string) string {
	for _, parent := range append([]string{filepath.Dir(dir)}, parents...) {
		if !hasRoom(parent) {
			continue
		}
		path := filepath.Join(parent, filepath.Base(dir))
		var st unix.Stat_t
		if err := unix.Lstat(path, &st); errors.Is(err, unix.ENOENT) || int(st.Uid) == os.Geteuid() && st.Mode&(unix.S_IFMT|0o022) == unix.S_IFDIR {
			return path
		}
		return path + "-" + rand.Text()[:6]
	}
	return dir
}

// hasRoom reports whether directories can be made in parent, and filled.
func hasRoom(parent string) bool {
	existing, fs, err := Nearest(parent)
	if err != nil || fs.Size > 0 && fs.Free < LowSpace {
		return false
	}
	probe, err := os.MkdirTemp(existing, ".lam-probe-")
	return err == nil && os.Remove(probe) == nil
}
