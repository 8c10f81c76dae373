package journal

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Scope chooses Dirs for a job with some working directories, and others that the user has named.
// If none of them can hold a journal, the home directory does, so that changes elsewhere are still logged.
// unseen has a warning for each working directory in which changes will not be noticed. All paths are
// absolute and have no links; home may be empty.
func Scope(work, named []string, home string) (c Config, unseen []string) {
	dirs := slices.Concat(named, slices.DeleteFunc(slices.Clone(work), func(dir string) bool { return unfit(dir) != "" }))
	if len(dirs) == 0 && path.IsAbs(home) && unfit(home) == "" && record.Writable(home) {
		c.Dirs = []string{home}
	} else {
		c.Dirs = outermost(dirs)
	}
	for _, dir := range slices.Compact(slices.Sorted(slices.Values(work))) {
		if len(c.Dirs) == 0 || dir == sharedMemory && !job.Within(dir, c.Dirs) {
			unseen = append(unseen, fmt.Sprintf("files in %s are not rolled back, as it is %s: start the job in a directory of its own", dir, unfit(dir)))
		}
	}
	return c, unseen
}

// sharedMemory has the segments of MPI libraries, which belong to the images.
const sharedMemory = "/dev/shm"

// unfit says why a working directory is covered only if the user names it; "" for most. One that is missing
// here may exist on the nodes.
func unfit(dir string) string {
	switch {
	case dir == "/":
		return "the whole file tree"
	case dir == sharedMemory:
		return "shared memory"
	case unix.Access(dir, unix.F_OK) == nil && !record.Writable(dir) && !record.Writable(path.Dir(dir)):
		return "read-only"
	}
	return ""
}

// outermost returns the directories that are below no other one.
func outermost(dirs []string) (out []string) {
	for _, d := range slices.Sorted(slices.Values(dirs)) { // parents come first
		if !job.Within(d, out) {
			out = append(out, d)
		}
	}
	return out
}

// LostDirs lists the covered directories that have journals, and cannot be found.
func LostDirs(c Config) (lost []job.Conflict) {
	for _, name := range c.Dirs {
		r, err := c.OpenRoot(name)
		if r.Close(); vfs.Absent(err) && len(c.RootIDs(name)) > 0 {
			lost = append(lost, job.Conflict{Path: name, What: planner.WasRemoved + ": give it this name again"})
		}
	}
	return lost
}

// RestoredDirs returns the directories whose files a rollback restores. One that was renamed has both paths.
func RestoredDirs(c Config) (dirs []string) {
	for _, name := range c.Dirs {
		r, _ := c.OpenRoot(name) // a playback may be moving it
		if !errors.Is(vfs.TellsApart(r), vfs.ErrOverlay) {
			dirs = append(dirs, name)
			if now, err := vfs.PathOf(r.FD); err == nil && now != r.Path {
				dirs = append(dirs, now)
			}
		}
		r.Close()
	}
	return dirs
}

// FollowedDirs returns the directories beside Config.Dirs below which a rollback restores the files that the job has
// changed, except temporary files.
func FollowedDirs(c Config) (dirs []string) {
	for _, t := range c.Trees() {
		dirs = append(dirs, t.Root)
	}
	return dirs
}
