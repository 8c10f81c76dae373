package store

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// Differ reports whether two stamps prove a change. A file server may correct a time after the close.
func (v *Volume) Differ(a, b vfs.Stamp) bool {
	return a != b && (!v.Remote || a.Size != b.Size || time.Duration(a.Mtime-b.Mtime).Abs() > 2*time.Second)
}

// LookFresh is Dir.Look with the file server's attributes.
func (v *Volume) LookFresh(dir int, name string) (vfs.File, error) {
	if v.Remote {
		vfs.AskAgain(dir, name)
		_, _ = vfs.StatFresh(dir, name) // look reports the error
	}
	return v.At(dir).Look(name)
}

// Send flushes a file to the file server: unsent data would be lost with the node.
func (v *Volume) Send(f *os.File) error {
	if !v.Remote {
		return nil
	}
	return v.Disk.Do("sync", f.Sync)
}

// ForgetContents drops this node's cache of a file. If several nodes write the file at once, the
// cached contents may never have been on the server.
func (v *Volume) ForgetContents(f *os.File) {
	if v.Remote {
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	}
}

// RecheckPrefix is the prefix of links beside the journals, to paths that every node looks up after a playback.
const RecheckPrefix = "recheck-"

// Recheck has all nodes look a path up after the playback, if the volume is remote.
func (v *Volume) Recheck(name string) error {
	if !v.Remote {
		return nil
	}
	if err := v.Disk.Symlink(name, v.Place.FD, RecheckPrefix+vfs.Digest(name)); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("other nodes may see %s as it was for another minute: %w", name, err)
	}
	return nil
}
