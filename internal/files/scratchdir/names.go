package scratchdir

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// Class says what a rollback may assume about a name.
type Class string

// The classes.
const (
	Other  Class = ""       // not scratch, or in a directory where others may work too
	Fresh  Class = "fresh"  // the job's, since the last checkpoint
	Stored Class = "stored" // the job's, and in the last checkpoint
)

// Names records the names that a job has created in scratch space. Calls are reported before they are made, so a
// name need not exist. It is safe for concurrent use.
type Names struct {
	scope Scope
	work  string

	mu    sync.Mutex
	names map[string]Class
}

// NewNames returns an empty record for a job whose own directory is work.
func NewNames(s Scope, work string) *Names {
	return &Names{scope: s, work: work, names: map[string]Class{}}
}

func (n *Names) get(path string) Class {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.names[path]
}

// Has reports whether path is recorded.
func (n *Names) Has(path string) bool { return n.get(path) != Other }

// Create records that the job creates path, or replaces all of its contents.
func (n *Names) Create(path string) {
	if n.get(path) == Other && (n.get(filepath.Dir(path)) != Other || n.scope.Contains(path, n.work)) {
		n.add(path)
	}
}

func (n *Names) add(path string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.names[path] == Other {
		n.names[path] = Fresh
	}
}

// Write records that the job opens path for writing, and creates it if it is missing and creates is set. An
// existing file becomes the job's only in a directory that was given to the job.
func (n *Names) Write(path string, creates bool) {
	if gone := missing(path); gone && creates || !gone && n.scope.Assigned(path) {
		n.Create(path)
	}
}

// Rename records the new names of what is below the directory from. ours reports files that are the job's
// although they are not scratch files.
func (n *Names) Rename(from, to string, ours func(string) bool) {
	if !n.scope.Contains(to, n.work) {
		return
	}
	_ = filepath.WalkDir(from, func(path string, _ fs.DirEntry, _ error) error { // never fails
		if n.get(path) != Other || within(path, n.scope.Private) || ours(path) {
			n.add(to + path[len(from):])
		}
		return nil
	})
}

// Remove records that the job removes path. A directory may turn out not to be empty, so it is left to Checkpoint.
func (n *Names) Remove(path string) {
	var st unix.Stat_t
	if n.get(path) == Other || unix.Lstat(path, &st) != nil || st.Mode&unix.S_IFMT == unix.S_IFDIR || unix.Access(filepath.Dir(path), unix.W_OK) != nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.names, path)
}

func missing(path string) bool {
	err := unix.Lstat(path, &unix.Stat_t{})
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR)
}

// Class returns the class of path.
func (n *Names) Class(path string) Class {
	class, dir := n.get(path), filepath.Dir(path)
	if class == Other || n.get(dir) != Other || n.scope.Assigned(path) {
		return class
	}
	var st unix.Stat_t
	if unix.Stat(dir, &st) == nil && st.Mode&unix.S_ISVTX != 0 || unix.Lstat(path, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return class
	}
	return Other
}

// Temporary reports whether path is the job's alone, or will be if the job creates it: it is in a directory that was
// given to the job, or it is in scratch space and in no directory of the user's that is older than the job.
// What the job finds in a lasting $TMPDIR is not temporary.
func (n *Names) Temporary(path string) bool {
	if n.scope.Lasting && within(path, n.scope.Temp) && !job.Within(path, n.scope.PerJob) {
		return n.Has(path) || missing(path)
	}
	if within(path, n.scope.Private) || n.scope.Assigned(path) {
		return true
	}
	top := path
	for n.Has(filepath.Dir(top)) {
		top = filepath.Dir(top)
	}
	var st unix.Stat_t
	if unix.Stat(filepath.Dir(top), &st) != nil || st.Mode&unix.S_ISVTX == 0 {
		return false
	}
	return n.Has(top) || missing(top) && n.scope.Contains(top, n.work)
}

// List returns the names that exist and are the user's, in any order: the call may have failed.
func (n *Names) List() []string {
	n.mu.Lock()
	paths := slices.Collect(maps.Keys(n.names))
	n.mu.Unlock()
	return slices.DeleteFunc(paths, func(path string) bool {
		var st unix.Stat_t
		err := unix.Lstat(path, &st)
		return !errors.Is(err, unix.EACCES) && (err != nil || int(st.Uid) != os.Geteuid())
	})
}

// Checkpoint marks all names as stored, and forgets those that are gone. The job is frozen.
func (n *Names) Checkpoint() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for path := range n.names {
		if n.names[path] = Stored; missing(path) {
			delete(n.names, path)
		}
	}
}

// Reset replaces the names by those of the checkpoint that the job has returned to. Newer ones that the
// rollback has left remain the job's.
func (n *Names) Reset(stored []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for path := range n.names {
		n.names[path] = Fresh
	}
	for _, path := range stored {
		n.names[path] = Stored
	}
}

// Paths is a list of paths that survives JSON even if they are not UTF-8.
type Paths [][]byte

// Encode returns paths as Paths.
func Encode(paths []string) (p Paths) {
	for _, path := range paths {
		p = append(p, []byte(path))
	}
	return p
}

// Decode reverses Encode.
func (p Paths) Decode() (paths []string) {
	for _, path := range p {
		paths = append(paths, string(path))
	}
	return paths
}
