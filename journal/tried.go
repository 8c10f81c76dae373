package journal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/quota"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// tried is a file that marks a directory below which rollback was tested successfully from several
// hosts. It is kept there, not in a user's settings, so that all hosts and users find it. Its first
// word is the type of the file system, because a copy elsewhere proves nothing.
const tried = ".lampause.tried"

// triedFormat is the version of that file.
const triedFormat statefile.Format = 1

// SetTried records that rollback works below a directory when several hosts change its files. by is
// a line for people who find the file; "" removes the record.
//
// Expected errors: EPERM when another user made the record, in a directory where only its owner may
// remove it.
func SetTried(dir, by string) error {
	d, err := vfs.OpenDir(unix.AT_FDCWD, dir)
	if err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	defer d.Close()
	name, kind := filepath.Join(dir, tried), mountOf(d.Mount).Kind
	if err := triedFormat.CheckFile(name); errors.Is(err, statefile.ErrNewer) {
		return err
	}
	if by == "" {
		err = os.Remove(name)
	} else if err = remember(name, kind+" "+by+"\n"); errors.Is(err, unix.EPERM) && saysTried(dir, kind) {
		return nil
	}
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case errors.Is(err, unix.EPERM):
		return fmt.Errorf("%s stays, as it is somebody else's; what it says is old: %w", name, err)
	}
	return err
}

// remember writes a new file in the place of whatever has its name, which may be a link.
func remember(name, text string) error {
	return statefile.WriteWhole(name, tried+".", func(f *os.File) error {
		_, err := f.WriteString(text)
		return errors.Join(err, f.Chmod(0o644)) // for everybody
	})
}

func saysTried(dir, kind string) bool {
	text, err := statefile.Read(filepath.Join(dir, tried), statefile.Small)
	return err == nil && strings.HasPrefix(string(text), kind+" ")
}

// untried returns a warning for each covered directory on a network file system where rollback has
// not been tested.
func (v *volume) untried() (warnings []string) {
	if !v.store.Remote {
		return nil
	}
	kind := mountOf(v.store.Mount).Kind
	for _, r := range v.store.Roots {
		if !v.isTried(r.Path, kind) {
			warnings = append(warnings, fmt.Sprintf("%s is on a file system (%s) on which it was never tried whether files go back: "+
				"lam doctor --files %s -H HOST,HOST tries it", r.Path, kind, r.Path))
		}
	}
	return warnings
}

func (v *volume) isTried(dir, kind string) bool {
	for {
		d, err := vfs.OpenDir(unix.AT_FDCWD, dir)
		if err != nil {
			return false
		}
		d.Close()
		if d.Mount != v.store.Mount {
			return false
		}
		if saysTried(dir, kind) {
			return true
		}
		if dir == "/" {
			return false
		}
		dir = filepath.Dir(dir)
	}
}

// mountOf names the file system of a mount.
func mountOf(mount int) quota.Mount {
	all, _ := procfs.Mounts(procfs.Self)
	for _, m := range all {
		if m.ID == mount {
			return quota.Mount{Kind: m.Type, Source: m.Source, Options: m.SuperOptions}
		}
	}
	return quota.Mount{Kind: "unknown"}
}
