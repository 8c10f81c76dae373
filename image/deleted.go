package image

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// DeletedEntry is a directory, symbolic link or device that was deleted while a process
// has it open or works in it. Regular files have contents, and are objects.
type DeletedEntry struct {
	MappedFile // Path is the name that it had
	FileMeta
	Mode   uint32 `json:"mode"`             // st_mode: type and permissions
	Link   string `json:"link,omitempty"`   // where a symbolic link leads to
	Device uint64 `json:"device,omitempty"` // st_rdev
	// Parent is where ".." leads to when that was deleted, too: a 1-based index of an
	// earlier entry. It is 0 for the directory that is above Path.
	Parent int `json:"parent,omitempty"`
}

func (m *Manifest) validateDeleted() error {
	for i := range m.Deleted {
		e := &m.Deleted[i]
		kind := e.Mode & unix.S_IFMT
		if e.Parent < 0 || e.Parent > i || !filepath.IsAbs(e.Path) || kind != unix.S_IFDIR && kind != unix.S_IFLNK && kind != unix.S_IFCHR {
			return fmt.Errorf("%w: deleted entry %q", ErrCorrupt, e.Path)
		}
	}
	for i := range m.Processes {
		if p := &m.Processes[i]; p.CwdEntry < 0 || p.CwdEntry > len(m.Deleted) {
			return fmt.Errorf("%w: process %d: no deleted entry %d", ErrCorrupt, p.PID, p.CwdEntry)
		}
	}
	return nil
}
