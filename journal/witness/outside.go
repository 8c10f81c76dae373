package witness

import (
	"cmp"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/scratchdir"
	"github.com/lampause/lampause/journal"
)

// maxLinks is how many links a name may lead through; path_resolution(7) has 40.
const maxLinks = 40

// end is where a name leads to, through symbolic links: the last part may be missing.
type end struct {
	dir  int    // the directory
	path string // the directory's path for the caller, without init's own /proc/self
	name string
}

// follow resolves a name as the caller would. For init, /proc/self is another directory, and so
// /dev/stdout another file.
//
// Expected errors: errKernel when the call must fail.
func (r *request) follow(at journal.At) (end, error) {
	for range maxLinks {
		dir, base := path.Split(r.own(at.Name))
		parent, err := unix.Openat(at.Dir, cmp.Or(dir, "."), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return end{}, errKernel
		}
		r.opened = append(r.opened, parent)
		e := end{dir: parent, path: r.linkOf(unix.AT_FDCWD, procfs.OwnFD(parent)), name: base}
		if rest, ok := strings.CutPrefix(e.path, "/proc/1/"); ok {
			e.path = procfs.Path(int(r.TID), rest)
		}
		if strings.HasPrefix(e.path, "/proc/") {
			return e, nil
		}
		link := r.linkOf(parent, base)
		if link == "" {
			return e, nil
		}
		at = journal.At{Dir: parent, Name: link}
	}
	return end{}, errKernel
}

// followDir is follow for a call that does not follow the last part.
func (r *request) followDir(at journal.At) (end, error) {
	dir, base := path.Split(strings.TrimRight(at.Name, "/"))
	e, err := r.follow(journal.At{Dir: at.Dir, Name: dir + "."})
	e.name = base
	return e, err
}

// orOutside returns the result of a call that makes a name, or has outside make it if the name is not covered.
func (r *request) orOutside(at journal.At, result error, outside func(name string) error) error {
	if !errors.Is(result, journal.ErrOutside) {
		return result
	}
	e, err := r.followDir(at)
	if err != nil || e.special() || e.name == "" || e.name == "." || e.name == ".." {
		return result
	}
	return outside(path.Join(e.path, e.name))
}

// special reports whether the name is one of the system's, whose meaning depends on who uses it.
func (e end) special() bool { return ofSystem(e.path + "/") }

// ofSystem is special for a name as the caller writes it.
func ofSystem(name string) bool {
	return strings.HasPrefix(name, "/proc/") || strings.HasPrefix(name, "/dev/") && !strings.HasPrefix(name, "/dev/shm/")
}

// special reports whether a name that the caller follows leads to one of the system's. If that
// stands for a descriptor, a change of its file is noted.
func (r *request) special(at journal.At, c journal.Change) bool {
	e, err := r.follow(at)
	if err != nil || !e.special() {
		return false
	}
	if fd := r.descriptor(e); fd != none {
		r.noteFile(fd, c)
	}
	return true
}

// descriptor returns a descriptor (O_PATH) of the file behind a name such as /proc/123/fd/5,
// none for other names.
func (r *request) descriptor(e end) int {
	if path.Base(e.path) != "fd" {
		return none
	}
	fd := none
	open := func() (err error) {
		fd, err = unix.Open(path.Join(e.path, e.name), unix.O_PATH|unix.O_CLOEXEC, 0)
		return err
	}
	look := r.rights.asInit
	if !strings.HasPrefix(e.path, procfs.Path(int(r.TID), "")) { // the caller may have no access to another process
		look = func(open func() error) error { return open() }
	}
	if look(open) != nil {
		return none
	}
	r.opened = append(r.opened, fd)
	return fd
}

// linkOf returns where a link leads to, "" when it is none.
func (r *request) linkOf(dir int, name string) string {
	n, err := unix.Readlinkat(dir, name, r.buf[:])
	if err != nil {
		return ""
	}
	return string(r.buf[:n])
}

// openOutside has the journal open a regular file outside of the job's directories. Appended writes are
// announced there, too: their sum tells the job's lines from those of others.
//
// Expected errors: as journal.Journal.OpenOutside.
func (r *request) openOutside(at journal.At, flags int, mode uint32) (int, error) {
	e, err := r.follow(at)
	if kind := e.kind(); err != nil || flags&unix.O_DIRECTORY != 0 || kind != 0 && kind != unix.S_IFREG || e.name == "" {
		return none, journal.ErrOutside
	}
	if asked, _, _ := r.how(); e.kind() != 0 && asked&unix.O_CREAT != 0 { // open has dropped it
		flags |= unix.O_CREAT
		if r.takeUmask() != nil {
			return none, errNote
		}
	}
	r.announce = flags&unix.O_EXCL == 0 && suits(flags&^unix.O_APPEND)
	fd, err := r.files.OpenOutside(at, path.Join(e.path, e.name), flags, mode, r.announce)
	if err == nil {
		r.tell(at)
	}
	return fd, err
}

// kind returns the type of the file, 0 if there is none.
func (e end) kind() uint32 {
	var st unix.Stat_t
	_ = unix.Fstatat(e.dir, e.name, &st, unix.AT_SYMLINK_NOFOLLOW)
	return st.Mode & unix.S_IFMT
}

// noteOutside logs what a call that the program makes itself does outside of the job's directories. Unless it
// is only noted, an open has been through openOutside.
func (r *request) noteOutside(onlyNoted bool) {
	r.noteScratch()
	for i, at := range r.names {
		what := calls[r.NR].change
		if what == journal.Contents && (onlyNoted || r.NR == unix.SYS_TRUNCATE) {
			if e, err := r.follow(at); err == nil && (e.kind() == 0 || e.kind() == unix.S_IFREG) {
				r.files.NoteOutside(path.Join(e.path, e.name), r.contentChange())
			}
		}
		if what != journal.Removal && what != journal.Naming {
			continue
		}
		e, err := r.followDir(at)
		switch name := path.Join(e.path, e.name); {
		case err != nil:
		case i == 1, what == journal.Naming && e.kind() == 0:
			r.files.NoteOutside(name, journal.OutsideReplace)
		case what == journal.Naming, e.kind() == 0: // the call fails
		case len(r.names) == 2:
			r.files.NoteOutside(name, journal.OutsideMove)
		default:
			r.files.NoteOutside(name, journal.OutsideRemove)
		}
	}
}

// contentChange says what truncate(2), or an open whose writes are not announced, does to its file.
func (r *request) contentChange() journal.OutsideChange {
	empties := r.Args[1] == 0
	if r.NR != unix.SYS_TRUNCATE {
		flags, _, err := r.how()
		empties = err == nil && flags&(unix.O_TRUNC|unix.O_EXCL) != 0
	}
	if empties {
		return journal.OutsideReplace
	}
	return journal.OutsideWrite
}

// tell remembers a file that the caller may change and that will not be rolled back.
func (r *request) tell(at journal.At) {
	if r.outside.full() {
		return
	}
	e, err := r.follow(at)
	if err != nil || !r.files.LogsOutside(path.Join(e.path, e.name)) {
		return
	}
	if r.scratch != nil && r.scratch.Class(path.Join(e.path, e.name)) != scratchdir.Other {
		return
	}
	var st unix.Stat_t
	err = unix.Fstatat(e.dir, e.name, &st, unix.AT_SYMLINK_NOFOLLOW)
	may := e.name
	if err != nil {
		may = "." // it will be made
	}
	if err == nil && st.Mode&unix.S_IFMT != unix.S_IFREG || unix.Faccessat(e.dir, may, unix.W_OK, unix.AT_EACCESS) != nil {
		return
	}
	r.outside.add(&r.outside.files, path.Join(e.path, e.name))
}

// seen collects what is worth reporting at the next epoch. Safe for concurrent use.
type seen struct {
	mu     sync.Mutex
	files  map[string]bool // changed, and outside
	unseen map[string]bool // lines: what may not go back, and why
}

// seenMax bounds the entries of either kind: they are examples.
const seenMax = 16

func (s *seen) full() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.files) >= seenMax
}

func (s *seen) add(to *map[string]bool, line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if *to == nil {
		*to = map[string]bool{}
	}
	if len(*to) < seenMax {
		(*to)[line] = true
	}
}

// take returns both lists, sorted, and clears them.
func (s *seen) take() (files, unseen []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	files, unseen = slices.Sorted(maps.Keys(s.files)), slices.Sorted(maps.Keys(s.unseen))
	s.files, s.unseen = nil, nil
	return files, unseen
}
