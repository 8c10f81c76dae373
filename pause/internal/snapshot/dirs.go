package snapshot

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process"
)

// Dirs is a list of directories.
type Dirs []string

// Contain reports whether path is in one of them, or is one.
func (dirs Dirs) Contain(path string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") })
}

// Walk calls fn for the directories in the file tree root and everything in them, each
// directory before its contents.
func (dirs Dirs) Walk(root string, fn func(path string, st *unix.Stat_t)) error {
	for _, dir := range dirs {
		if err := walk(root, dir, fn); err != nil {
			return err
		}
	}
	return nil
}

// walk calls fn for path and all below it. filepath.WalkDir would clean away a ".." in root.
func walk(root, path string, fn func(path string, st *unix.Stat_t)) error {
	var st unix.Stat_t
	var below []fs.DirEntry
	err := unix.Lstat(root+path, &st)
	if err == nil {
		if fn(path, &st); st.Mode&unix.S_IFMT == unix.S_IFDIR {
			below, err = os.ReadDir(root + path)
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // an outside process may be cleaning up
		return fmt.Errorf("%s: %w", path, err)
	}
	for _, e := range below {
		if err := walk(root, filepath.Join(path, e.Name()), fn); err != nil {
			return err
		}
	}
	return nil
}

// Processes keep their directory when it is renamed, and their code when it is rebuilt. Before a rollback the
// snapshot is given the names that these have by then.

// identifyDirs records the working directories of the captured processes.
func (s *Snapshot) identifyDirs() {
	var working []string
	for _, c := range s.Procs {
		if !image.ContainerOnly(c.Image.Cwd) {
			working = append(working, c.Image.Cwd)
		}
	}
	s.Shared.Dirs = process.IdentifyDirs(s.Root(), working)
}

// FollowDirs updates the paths below directories that were renamed.
func (s *Snapshot) FollowDirs() {
	m, renamed := process.FollowDirs(s.Root(), s.Manifest(), nil)
	if len(renamed) == 0 {
		return
	}
	s.Shared, s.inputs = *m, m.Inputs
	for i, c := range s.Procs {
		c.Image = m.Processes[i]
	}
	for i, o := range s.Objects {
		o.Name = m.Objects[i].Name
	}
}
