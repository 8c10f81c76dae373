package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/internal/kernel/procfs"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/scratch"
)

// On another machine the temporary directories are empty. What the processes had in them is recreated before
// it is opened, and only if it is missing: on the same machine, files stay as their program left them.

// carriedFiles returns the files that buildPlaces can recreate, by path, with their objects or 0.
func carriedFiles(m *image.Manifest) map[string]int {
	all := map[string]int{}
	for _, at := range m.Places {
		if at.Stored() {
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

// findRemovedWorkDirs lists the directories that processes work in or below, and that are missing from a parent that is
// still the same. Below another parent this may be another machine's file tree, and another node may have them.
func findRemovedWorkDirs(root string, m *image.Manifest) (removed []job.Conflict) {
	var working []string
	for i := range m.Processes {
		if p := &m.Processes[i]; p.Exited == nil && p.CwdEntry == 0 {
			working = append(working, p.Cwd)
		}
	}
	same := map[string]bool{}
	for _, now := range process.IdentifyDirs(root, working) {
		same[now.Path] = slices.ContainsFunc(m.Dirs, func(was image.MappedFile) bool {
			return was.Path == now.Path && was.Ino == now.Ino && was.Birth == now.Birth
		})
	}
	for _, dir := range m.Dirs {
		used := slices.ContainsFunc(working, func(cwd string) bool { return job.Within(cwd, []string{dir.Path}) })
		if used && same[filepath.Dir(dir.Path)] && errors.Is(unix.Lstat(root+dir.Path, &unix.Stat_t{}), unix.ENOENT) {
			removed = append(removed, job.Conflict{Path: dir.Path, What: "was removed, and the job works in it (make it again)"})
		}
	}
	return removed
}

// buildPlaces makes the directories, FIFOs and files that are missing. Those of objects are still empty.
func (b *builder) buildPlaces(ctx context.Context) error {
	if err := b.planScratch(ctx); err != nil {
		return err
	}
	names := map[[2]uint64]string{} // of files, by their contents: one of several
	for _, at := range b.m.Places {
		if at.Data != 0 && !isMissing(b.root, at.Path) {
			names[[2]uint64{0, at.Data}] = at.Path
		}
	}
	firstNames := b.m.Identities.FindLinks()
	for i := range b.m.Places {
		at := &b.m.Places[i]
		contents := [2]uint64{uint64(at.Object), at.Data}
		made, err := b.makePlace(at, cmp.Or(names[contents], firstNames[at.Path]))
		if at.Stored() && names[contents] == "" {
			names[contents] = at.Path
		}
		if made {
			b.places, b.restored[at.Path] = append(b.places, at), true
		}
		if err != nil {
			return fmt.Errorf("make %s: %w", at.Path, err)
		}
	}
	for _, at := range b.places {
		if why := findLack(at, b.root); why != "" && !job.Exempt(at.Path, b.cfg.Exempt) {
			b.note(job.Notef(job.NoteFile, "the scratch file %s did not move to this node as it was: %s", at.Path, why))
		}
	}
	return b.fillScratch(ctx)
}

// findLack says how a file that was made anew below root differs from the old one; "" if it does not.
func findLack(at *image.Place, root string) string {
	var st unix.Stat_t
	if at.Links > 1 && unix.Lstat(root+at.Path, &st) == nil && st.Nlink < at.Links {
		return "it was a hard link to a file elsewhere, and is a copy now (use a symbolic link)"
	}
	return at.Lacks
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
		if at.Mode&unix.S_IFMT == unix.S_IFREG && !at.Stored() {
			return fmt.Errorf("%w: it is missing, and was too large for the image", image.ErrMismatch)
		}
		err = process.MakePlace(b.openPath, dir, name, at, first)
		made = err == nil
		for attribute, value := range at.Attributes {
			if made && first == "" && unix.Lsetxattr(procfs.OwnFD(dir)+"/"+name, attribute, value, 0) != nil {
				at.Lacks = "its file system has refused an extended attribute"
			}
		}
		return err
	})
	return made, err
}

// placed reports whether the file of a path comes from the image.
func (b *builder) placed(path string) bool { return b.restored[path] }

func (b *builder) setPlace(at *image.Place) error {
	return process.InPlace(b.openPath, at.Path, func(dir int, name string) error {
		return errors.Join(process.SetPlace(dir, name, at), scratch.SetTimes(dir, name, at))
	})
}

// finishPlaces gives what was made its owner, permissions and times, once everything in
// it is there.
func (b *builder) finishPlaces() error {
	for _, at := range slices.Backward(b.m.Places) {
		rewritten := at.Object != 0 && b.m.Objects[at.Object-1].Kind == image.ObjectShm // even if it was there
		if !b.placed(at.Path) && !rewritten || at.Data != 0 {
			continue
		}
		if err := b.setPlace(&at); err != nil {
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
