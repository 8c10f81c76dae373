package journal

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// keptStart is a link beside the epochs, from KeepStart until ReleaseStart.
const keptStart = "keep-start"

// KeepStart is Start for a job that its batch system starts again as long as no checkpoint is stored, even
// if its cluster has had some. Until ReleaseStart, End and Remove leave the journals, and Drop does unless
// the disk is nearly full.
//
// Expected errors: as Open and Start.
func KeepStart(ctx context.Context, c Config) error {
	j, err := Open(c)
	if err != nil {
		return err
	}
	err = j.Start(ctx)
	for _, v := range j.Volumes {
		err = errors.Join(err, j.Env.Disk.Symlink("-", v.Store.Place.FD, keptStart))
	}
	return errors.Join(err, j.Close())
}

// ReleaseStart undoes KeepStart. It may be repeated.
//
// Expected errors: those of CheckVersion and of the file system.
func ReleaseStart(c Config) error { return removeLinks(c, keptStart) }

// reserved is a link beside the epochs, from Reserve until Release.
const reserved = "reserved"

// Reserve has End and Remove leave the journals that the caller sees, until it calls Release. A batch job is run again
// from its checkpoint if its node dies before it has recorded the program's end. Reserve creates no journals.
//
// Expected errors: those of CheckVersion and of the file system.
func Reserve(c Config) error { return makeLinks(c, reserved, "-") }

// Release undoes KeepStart and Reserve. It may be repeated.
//
// Expected errors: as Reserve.
func Release(c Config) error { return errors.Join(ReleaseStart(c), removeLinks(c, reserved)) }

// makeLinks puts a symbolic link into each journal that lacks it.
func makeLinks(c Config, name, target string) error {
	if err := CheckVersion(c); err != nil {
		return err
	}
	var errs []error
	for _, place := range c.Places() {
		err := os.Symlink(target, filepath.Join(place, name))
		if err != nil && !vfs.Absent(err) && !errors.Is(err, fs.ErrExist) {
			errs = append(errs, fmt.Errorf("journal: %w", err))
		}
	}
	return errors.Join(errs...)
}

func removeLinks(c Config, name string) error {
	if err := CheckVersion(c); err != nil {
		return err
	}
	var errs []error
	for _, place := range c.Places() {
		link := filepath.Join(place, name)
		if _, err := os.Lstat(link); !vfs.Absent(err) { // a read-only disk refuses to remove even what is missing
			errs = append(errs, os.Remove(link))
		}
	}
	return errors.Join(errs...)
}

func keepsStart(v *record.Volume) bool {
	_, err := vfs.StatFresh(v.Store.Place.FD, keptStart)
	return err == nil
}

// isAwaited reports whether the journal in place has to outlast the end of its program.
func isAwaited(place string) bool {
	return slices.ContainsFunc([]string{keptStart, reserved}, func(name string) bool {
		_, err := vfs.StatFresh(unix.AT_FDCWD, filepath.Join(place, name))
		return err == nil
	})
}
