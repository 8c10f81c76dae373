package journal

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// differ reports whether two stamps prove a change. A file server may correct a time after the close.
func (v *diskVolume) differ(a, b stamp) bool {
	return a != b && (!v.remote || a.Size != b.Size || time.Duration(a.Mtime-b.Mtime).Abs() > 2*time.Second)
}

// lookFresh is Dir.Look with the file server's attributes.
func (v *diskVolume) lookFresh(dir int, name string) (file, error) {
	if v.remote {
		askAgain(dir, name)
		_, _ = fresh(dir, name) // look reports the error
	}
	return v.at(dir).look(name)
}

// send flushes a file to the file server: unsent data would be lost with the node.
func (v *diskVolume) send(f *os.File) error {
	if !v.remote {
		return nil
	}
	return v.disk.do("sync", f.Sync)
}

// forgetContents drops this node's cache of a file. If several nodes write the file at once, the
// cached contents may never have been on the server.
func (v *diskVolume) forgetContents(f *os.File) {
	if v.remote {
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	}
}

// recheck is the prefix of links beside the journals, to paths that every node looks up after a playback.
const recheck = "recheck-"

// recheck has all nodes look a path up after the playback, if the volume is remote.
func (v *diskVolume) recheck(name string) error {
	if !v.remote {
		return nil
	}
	if err := v.disk.symlink(name, v.place.fd, recheck+digest(name)); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("other nodes may see %s as it was for another minute: %w", name, err)
	}
	return nil
}
