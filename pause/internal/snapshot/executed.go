package snapshot

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/fdkind"
)

// An executable that was deleted or replaced while it runs becomes an object, which its processes map. It cannot
// change (ETXTBSY), so it is read after the stall, shared with earlier images, and never rolled back.

// executed is the link to the program of a process.
func executed(pid int) string { return procfs.Path(pid, "exe") }

// mapsExecuted reports whether m maps the deleted executable of a process.
func mapsExecuted(pid int, m *procfs.Map) bool {
	var st unix.Stat_t
	link, err := os.Readlink(executed(pid))
	_, deleted := procfs.CutDeleted(link)
	return err == nil && deleted && unix.Stat(executed(pid), &st) == nil && st.Dev == m.Dev && st.Ino == m.Ino
}

// captureExecuted makes objects of deleted executables.
func captureExecuted(snap *Snapshot, add func(fdkind.FileKey, image.Object) int) error {
	for _, c := range snap.Procs {
		path, gone := procfs.CutDeleted(c.Image.Exe.Path)
		if !gone {
			continue
		}
		var st unix.Stat_t
		birth, err := image.Birth(executed(c.PID))
		if err := errors.Join(err, unix.Stat(executed(c.PID), &st)); err != nil {
			return fmt.Errorf("program %s: %w", path, err)
		}
		c.Image.Exe = image.MappedFile{Path: path, Dev: st.Dev, Ino: st.Ino, Birth: birth, Size: st.Size, Written: st.Mtim.Nano()}
		c.Image.ExeObject = add(fdkind.FileKey{Dev: st.Dev, Ino: st.Ino}, image.Object{Kind: image.ObjectDeleted, Name: path, Size: st.Size, Mode: st.Mode & 0o7777})
	}
	return nil
}

// Executable returns the identity of object id if it is a deleted executable, and nil otherwise.
func (s *Snapshot) Executable(id int) *image.MappedFile {
	i := slices.IndexFunc(s.Procs, func(c *Process) bool { return c.Image.ExeObject == id })
	if i < 0 || s.Objects[id-1].Kind != image.ObjectDeleted {
		return nil
	}
	return &s.Procs[i].Image.Exe
}
