package stat

import (
	"path"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/unmapped"
)

// installed remembers the paths of other users' files that need no correction, and that the job cannot replace. Most calls
// are about such files, as every process looks at the same modules and headers. They continue without a lookup.
type installed struct {
	mu    sync.Mutex
	files map[lookup]bool
	dirs  map[string]bool // whether the job can write neither there nor above
}

// lookup is an absolute path with the flags of its call.
type lookup struct {
	name  string
	flags int
}

// mostInstalled bounds the entries of installed.
const mostInstalled = 1 << 16

func (s *installed) has(l lookup) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.files[l]
}

// reset precedes the first use, and follows each new table.
func (s *installed) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files, s.dirs = map[lookup]bool{}, map[string]bool{}
}

// offer is told of each path whose status needs no correction.
func (s *installed) offer(l lookup, st *unix.Statx_t) {
	if st.Uid != unmapped.Overflow || !path.IsAbs(l.name) || l.name != path.Clean(l.name) ||
		strings.HasPrefix(l.name, "/proc/") || strings.HasPrefix(l.name, "/dev/") || !s.isReadOnly(path.Dir(l.name)) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.files) < mostInstalled {
		s.files[l] = true
	}
}

func (s *installed) isReadOnly(dir string) bool {
	s.mu.Lock()
	readOnly, known := s.dirs[dir]
	full := len(s.dirs) >= mostInstalled
	s.mu.Unlock() // a file server may hang
	if known || full {
		return readOnly
	}
	readOnly = (dir == "/" || s.isReadOnly(path.Dir(dir))) && unix.Access(dir, unix.W_OK) != nil
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dirs[dir] = readOnly
	return readOnly
}
