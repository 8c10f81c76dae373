package migrate

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
)

// On another machine the temporary directories are empty. What the processes had in them is recreated before
// it is opened, and only if it is missing: on the same machine, files stay as their program left them.

// carriedFiles returns the objects of the files that buildPlaces can recreate, by path.
func carriedFiles(m *image.Manifest) map[string]int {
	all := map[string]int{}
	for _, at := range m.Places {
		if at.Object != 0 {
			all[at.Path] = at.Object
		}
	}
	return all
}

// isMissing reports whether path leads to nothing in the tree root, as far as this user can see.
func isMissing(root, path string) bool {
	err := unix.Lstat(root+path, &unix.Stat_t{})
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EACCES)
}

// buildPlaces makes the directories, FIFOs and empty files that are missing.
func (b *builder) buildPlaces() error {
	names := map[int]string{} // of files, by object: the first of several
	for i := range b.m.Places {
		at := &b.m.Places[i]
		made, err := b.makePlace(at, names[at.Object])
		if at.Object != 0 && names[at.Object] == "" {
			names[at.Object] = at.Path
		}
		if made {
			b.places = append(b.places, at)
		}
		if err != nil {
			return fmt.Errorf("make %s: %w", at.Path, err)
		}
	}
	return nil
}

// makePlace creates a place if nothing has its name. Other users have no access until finishPlaces.
// first is another, existing name of the same file; "" for none.
func (b *builder) makePlace(at *image.Place, first string) (made bool, err error) {
	err = process.InPlace(b.openPath, at.Path, func(dir int, name string) error {
		var st unix.Stat_t
		err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW)
		if kind := st.Mode & unix.S_IFMT; err == nil && kind != at.Mode&unix.S_IFMT && kind != unix.S_IFLNK { // opening it refuses links
			return fmt.Errorf("%w: something else has its name", image.ErrMismatch)
		}
		if !errors.Is(err, unix.ENOENT) {
			return err
		}
		if at.Mode&unix.S_IFMT == unix.S_IFREG && at.Object == 0 {
			return fmt.Errorf("%w: it is missing, and was too large for the image", image.ErrMismatch)
		}
		err = process.MakePlace(b.openPath, dir, name, at, first)
		made = err == nil
		return err
	})
	return made, err
}

// placed reports whether the file of a path was missing.
func (b *builder) placed(path string) bool {
	return slices.ContainsFunc(b.places, func(at *image.Place) bool { return at.Path == path })
}

// finishPlaces gives what was made its owner and permissions, once everything in
// it is there.
func (b *builder) finishPlaces() error {
	for _, at := range slices.Backward(b.places) {
		err := process.InPlace(b.openPath, at.Path, func(dir int, name string) error { return process.SetPlace(dir, name, at) })
		if err != nil {
			return fmt.Errorf("owner and permissions of %s: %w", at.Path, err)
		}
	}
	return nil
}

// removePlaces removes what was made, for the next attempt. Directories that
// others use by now stay.
func (b *builder) removePlaces() {
	for _, at := range slices.Backward(b.places) {
		flags := 0
		if at.Mode&unix.S_IFMT == unix.S_IFDIR {
			flags = unix.AT_REMOVEDIR
		}
		_ = process.InPlace(b.openPath, at.Path, func(dir int, name string) error { return unix.Unlinkat(dir, name, flags) }) //nolint:errcheck // see above
	}
}
