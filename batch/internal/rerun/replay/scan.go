package replay

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

// Bounds of the search for changes, which delays every step.
const (
	maxFiles   = 20_000
	searchTime = 3 * time.Second
)

// state describes a file, a directory or a symbolic link. The zero value means that there is none.
type state struct {
	Mode     uint32 `json:"mode,omitempty"`
	Inode    uint64 `json:"inode,omitempty"`
	Size     int64  `json:"size_bytes,omitempty"`
	Modified int64  `json:"modified_ns,omitempty"`
	Target   []byte `json:"target,omitempty"`

	changed int64 // ctime
	uid     int
}

func (s state) kind() uint32  { return s.Mode & unix.S_IFMT }
func (s state) exists() bool  { return s.Mode != 0 }
func (s state) regular() bool { return s.kind() == unix.S_IFREG }
func (s state) dir() bool     { return s.kind() == unix.S_IFDIR }

// isCoarse reports whether s is of a file whose time has no fraction of a second, as on Lustre and BeeGFS.
func (s state) isCoarse() bool { return s.regular() && s.Modified%1e9 == 0 }

// isRacy reports whether such a file can still be written without a change of its time.
func (s state) isRacy() bool {
	return s.isCoarse() && time.Since(time.Unix(0, s.changed)) < 2*time.Second
}

// same reports whether nothing but permissions can have changed. All directories are the same.
func (s state) same(t state) bool {
	return s.kind() == t.kind() && bytes.Equal(s.Target, t.Target) &&
		(!s.regular() || s.Inode == t.Inode && s.Size == t.Size && s.Modified == t.Modified)
}

// examine returns the state of path, from the file server if there is one: other nodes write, too.
func examine(path string) (state, error) {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW|unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &st)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return state{}, nil
	}
	if err != nil {
		return state{}, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	nanos := func(t unix.StatxTimestamp) int64 { return time.Unix(t.Sec, int64(t.Nsec)).UnixNano() }
	s := state{Mode: uint32(st.Mode), Inode: st.Ino, Size: int64(st.Size), Modified: nanos(st.Mtime), changed: nanos(st.Ctime), uid: int(st.Uid)}
	if s.kind() == unix.S_IFLNK {
		var target string
		target, err = os.Readlink(path)
		s.Target = []byte(target)
	}
	return s, err
}

// changedAt returns the latest time at which path may have got its state.
func changedAt(path string, s state) int64 {
	for !s.exists() && path != "/" {
		path = filepath.Dir(path)
		s, _ = examine(path) // or else the next one above
	}
	return s.changed
}

// clock returns the time of the file system that holds dir.
func clock(dir string) (int64, error) {
	if err := unix.UtimesNanoAt(unix.AT_FDCWD, dir, nil, 0); err != nil {
		return 0, &fs.PathError{Op: "touch", Path: dir, Err: err}
	}
	s, err := examine(dir)
	return s.changed, err
}

func (h *History) exempt(path string) bool {
	return job.Exempt(path, h.call.Exempt) || strings.Contains(path, "/.lampause") || strings.Contains(path, "/.nfs") || IsNotice(path)
}

// search returns the user's unrecorded files and directories that have changed since a time, or were moved with
// their directory.
func (h *History) search(since int64) map[string]state {
	recorded := map[uint64]state{}
	for _, f := range h.files {
		recorded[f.latest().Inode] = f.latest().state
	}
	found := map[string]state{}
	h.walk(func(path string) {
		if h.files[path] != nil {
			return
		}
		s, err := examine(path)
		if err == nil && s.exists() && s.uid == os.Geteuid() && (s.changed >= since || s.regular() && s.same(recorded[s.Inode])) {
			found[path] = s
		}
	})
	return found
}

// walk visits the paths in the job's directories, and reports whether its bounds have let it see all. Upper levels and
// the program's own directory come first.
func (h *History) walk(visit func(path string)) (complete bool) {
	visited := map[string]bool{}
	deadline, left := time.Now().Add(searchTime), maxFiles
	for queue := slices.Clone(h.dirs); len(queue) > 0; queue = queue[1:] {
		if visited[queue[0]] {
			continue
		}
		visited[queue[0]] = true
		entries, _ := os.ReadDir(queue[0]) // gone, or not ours
		for _, e := range entries {
			if left--; left < 0 || time.Now().After(deadline) {
				return false
			}
			path := filepath.Join(queue[0], e.Name())
			if e.IsDir() && passedOver(e.Name()) || h.exempt(path) {
				continue
			}
			if e.IsDir() {
				queue = append(queue, path)
			}
			visit(path)
		}
	}
	return true
}

func passedOver(dirName string) bool { return dirName[0] == '.' || aside.Disposable(dirName) }

// searches reports whether walk would visit a path.
func (h *History) searches(path string) bool {
	for dir := filepath.Dir(path); !slices.Contains(h.dirs, dir); dir = filepath.Dir(dir) {
		if dir == "/" || passedOver(filepath.Base(dir)) {
			return false
		}
	}
	return !h.exempt(path)
}
