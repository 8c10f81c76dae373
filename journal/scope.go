package journal

import (
	"fmt"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Scope chooses Dirs and Exempt for a job with some working directories, and others that the user has named.
// If none of them can hold a journal, the home directory does, so that changes elsewhere are still logged.
// unseen has a warning for each working directory in which changes will not be noticed. All paths are
// absolute and have no links; home may be empty.
func Scope(work, named []string, home string) (c Config, unseen []string) {
	dirs := slices.Concat(named, slices.DeleteFunc(slices.Clone(work), func(dir string) bool { return unfit(dir) != "" }))
	if len(dirs) == 0 && path.IsAbs(home) && unfit(home) == "" && writable(home) {
		c.Dirs = []string{home}
	} else {
		c.Dirs = outermost(dirs)
	}
	for _, dir := range slices.Compact(slices.Sorted(slices.Values(work))) {
		if len(c.Dirs) == 0 || dir == sharedMemory && !job.Within(dir, c.Dirs) {
			unseen = append(unseen, fmt.Sprintf("files in %s are not rolled back, as it is %s: start the job in a directory of its own", dir, unfit(dir)))
		}
	}
	if job.Within(home, c.Dirs) { // the user's other jobs run what this one has compiled into a cache
		for _, name := range homeCaches {
			cache := path.Join(home, name)
			if !slices.ContainsFunc(dirs, func(dir string) bool { return vfs.Below(dir, cache) }) {
				c.Exempt = append(c.Exempt, cache)
			}
		}
	}
	return c, unseen
}

var homeCaches = []string{".cache", ".ccache", ".nv"}

// Caches returns those of Exempt that Scope adds for a home directory.
func (c Config) Caches() []string {
	return slices.DeleteFunc(slices.Clone(c.Exempt), func(p string) bool {
		return !job.Within(p, c.Dirs) || !slices.Contains(homeCaches, path.Base(p))
	})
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
	case unix.Access(dir, unix.F_OK) == nil && !writable(dir) && !writable(path.Dir(dir)):
		return "read-only"
	}
	return ""
}

func writable(dir string) bool { return unix.Access(dir, unix.W_OK|unix.X_OK) == nil }

// outermost returns the directories that are below no other one.
func outermost(dirs []string) (out []string) {
	for _, d := range slices.Sorted(slices.Values(dirs)) { // parents come first
		if !job.Within(d, out) {
			out = append(out, d)
		}
	}
	return out
}
