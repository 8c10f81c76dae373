package journal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/vfs"
)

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
	name, kind := filepath.Join(dir, record.TriedName), record.MountOf(d.Mount).Kind
	if err := record.TriedFormat.CheckFile(name); errors.Is(err, statefile.ErrNewer) {
		return err
	}
	if by == "" {
		err = os.Remove(name)
	} else if err = remember(name, kind+" "+by+"\n"); errors.Is(err, unix.EPERM) && record.SaysTried(dir, kind) {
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
	return statefile.WriteWhole(name, record.TriedName+".", func(f *os.File) error {
		_, err := f.WriteString(text)
		return errors.Join(err, f.Chmod(0o644)) // for everybody
	})
}
