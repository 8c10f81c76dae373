package record

import (
	"fmt"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/quota"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// TriedName is a file that marks a directory below which rollback was tested successfully from several
// hosts. It is kept there, not in a user's settings, so that all hosts and users find it. Its first
// word is the type of the file system, because a copy elsewhere proves nothing.
const TriedName = ".lampause.tried"

// TriedFormat is the version of that file.
const TriedFormat statefile.Format = 1

// SaysTried reports whether a directory has the record for a kind of file system.
func SaysTried(dir, kind string) bool {
	text, err := statefile.Read(filepath.Join(dir, TriedName), statefile.Small)
	return err == nil && strings.HasPrefix(string(text), kind+" ")
}

// Untried returns a warning for each covered directory on a network file system where rollback has
// not been tested.
func (v *Volume) Untried() (warnings []string) {
	if !v.Store.Remote {
		return nil
	}
	kind := MountOf(v.Store.Mount).Kind
	for _, r := range v.Store.Roots {
		if !v.isTried(r.Path, kind) {
			warnings = append(warnings, fmt.Sprintf("%s is on a file system (%s) on which it was never tried whether files go back: "+
				"lam doctor --files %s -H HOST,HOST tries it", r.Path, kind, r.Path))
		}
	}
	return warnings
}

func (v *Volume) isTried(dir, kind string) bool {
	for {
		d, err := vfs.OpenDir(unix.AT_FDCWD, dir)
		if err != nil {
			return false
		}
		d.Close()
		if d.Mount != v.Store.Mount {
			return false
		}
		if SaysTried(dir, kind) {
			return true
		}
		if dir == "/" {
			return false
		}
		dir = filepath.Dir(dir)
	}
}

// MountOf names the file system of a mount.
func MountOf(mount int) quota.Mount {
	all, _ := procfs.Mounts(procfs.Self)
	for _, m := range all {
		if m.ID == mount {
			return quota.Mount{Kind: m.Type, Source: m.Source, Options: m.SuperOptions}
		}
	}
	return quota.Mount{Kind: "unknown"}
}
