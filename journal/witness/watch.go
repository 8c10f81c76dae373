package witness

import (
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
)

// watched finds out which of some files the processes open for reading. Safe for concurrent use.
type watched struct {
	mu     sync.Mutex
	files  map[string][]watchedFile // by the last part of the path
	opened []string
}

type watchedFile struct {
	path  string
	state nameState
}

// nameState identifies the directory of a name, and the version of its file; ino is 0 if there is none.
type nameState struct {
	dev, dir, ino uint64
	size          int64
	written       unix.Timespec
}

func stateOfName(at int, name string) (s nameState) {
	var st unix.Stat_t
	if dir, _ := filepath.Split(name); unix.Fstatat(at, dir+".", &st, 0) == nil {
		s.dev, s.dir = st.Dev, st.Ino
	}
	if unix.Fstatat(at, name, &st, 0) == nil {
		s.ino, s.size, s.written = st.Ino, st.Size, st.Mtim
	}
	return s
}

// set replaces the files that are watched.
func (w *watched) set(paths []string) {
	files := map[string][]watchedFile{}
	for _, path := range paths {
		name := filepath.Base(path)
		files[name] = append(files[name], watchedFile{path, stateOfName(unix.AT_FDCWD, path)})
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.files = files
}

func (w *watched) named(name string) []watchedFile {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.files[filepath.Base(name)]
}

func (w *watched) add(path string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Contains(w.opened, path) {
		w.opened = append(w.opened, path)
	}
}

func (w *watched) list() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.opened)
}

// noteWatched notes an open that reads a watched file, or finds it missing. A file that was written since it is
// watched does not count: the job may have done that, on any node.
func (r *request) noteWatched() {
	if r.err != nil || r.NR != arch.SysOpen && r.NR != unix.SYS_OPENAT && r.NR != unix.SYS_OPENAT2 {
		return
	}
	at := r.names[0]
	for _, f := range r.w.watched.named(at.Name) {
		flags, _ := r.openFlags() // 0 if they are not known, which counts as reading
		output := flags&(unix.O_WRONLY|unix.O_TRUNC|unix.O_APPEND|unread) != 0 || flags&unix.O_CREAT != 0 && f.state.ino == 0
		if !output && f.state.dir != 0 && stateOfName(r.located(at).Dir, at.Name) == f.state {
			r.w.watched.add(f.path)
		}
	}
}
