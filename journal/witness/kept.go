package witness

import (
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// Kept are directories that lampause needs in a job's temporary space. Scripts clear that space, as by
// rm -rf /dev/shm/*, and mean their own files. So a call that would remove one of these succeeds without an effect.
// The paths have no symbolic links.
type Kept struct {
	Trees []string `json:",omitempty"` // with their contents
	Dirs  []string `json:",omitempty"` // without
}

// has reports whether name stays: it is one of the directories, is in a tree, or contains nothing but trees.
func (k Kept) has(name string) bool {
	if job.Within(name, k.Trees) || slices.Contains(k.Dirs, name) {
		return true
	}
	if !slices.ContainsFunc(k.Trees, func(tree string) bool { return path.Dir(tree) == name }) {
		return false
	}
	entries, err := os.ReadDir(name)
	return err == nil && !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return !slices.Contains(k.Trees, path.Join(name, e.Name())) })
}

func removesDir(c *intercept.Call) bool {
	return c.NR == arch.SysRmdir || c.NR == unix.SYS_UNLINKAT && c.Int(2) == unix.AT_REMOVEDIR
}

// spare answers a call that removes the name at, if that is kept, and reports whether it has.
func (k Kept) spare(c *intercept.Call, at name) bool {
	if len(k.Trees) == 0 && (len(k.Dirs) == 0 || !removesDir(c)) {
		return false
	}
	dir := ""
	switch { // the journal reports a directory that cannot be read
	case at.via != "":
		dir, _ = os.Readlink(procfs.Path(c.Thread.ID, at.via))
	case !strings.HasPrefix(at.Name, "/"):
		dir, _ = os.Readlink(procfs.OwnFD(at.Dir))
	}
	name := path.Join(dir, at.Name)
	if !k.has(name) {
		return false
	}
	if info, err := os.Lstat(name); err != nil || info.IsDir() != removesDir(c) {
		return false // the call fails
	}
	c.Return(0, 0)
	return true
}
