package journal

import (
	"cmp"
	"errors"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/gate"
)

// spot is a name in a directory: where a call makes its change. An open file whose name was removed
// may have other, unknown names: its spot has no name, and the file as dir.
type spot struct {
	dirEntry

	lent     bool       // dir.fd is the caller's
	cached   *cachedDir // has dir.fd; may be nil
	slashed  bool       // the program wrote slashes after it
	opened   uint64     // the inode number of the open file that the name stands for; 0: none
	v        *volume    // nil if it is not covered
	original *spot      // as the program has reached it, if that was by an alias

	followed  bool // it is covered, although it is not below Config.Dirs
	uncovered bool // it will be, once its directory is followed

	old      bool // it leads to a file of the epoch
	writes   bool // the call may change its contents
	mayBeNew bool // the call creates a file if there is none, and this node has not used the name in the epoch
	renamed  bool // the call may give the name to another file
	first    bool // nobody had recorded the name
}

func (s *spot) key() gate.Key { return gate.Key{Dir: string(s.dir.id), Name: s.name} }

// watched is the directory as package access takes it.
func (s *spot) watched() access.Dir {
	return access.Dir{FD: s.dir.fd, ID: string(s.dir.id), Path: s.dir.path}
}

// asCalled returns the spot with the mount and path that the program uses.
func (s *spot) asCalled() *spot { return cmp.Or(s.original, s) }

func (s *spot) close() {
	switch {
	case s == nil, s.lent:
	case s.cached != nil:
		s.cached.release()
	default:
		s.dir.close()
		s.original.close()
	}
}

// errNoName says that a path ends in "." or "..", or is "/".
var errNoName = errors.New("the path has no last name")

// spotAt finds the directory that the last part of a path is in. That part may be missing, or be a symbolic link.
// Links of /proc are not followed, as they lead elsewhere for each process.
//
// Expected errors: errNoName; those of a look-up.
func spotAt(dir int, name string) (*spot, error) {
	trimmed := strings.TrimRight(name, "/")
	parent, last := path.Split(trimmed)
	if last == "" || last == "." || last == ".." {
		return nil, errNoName
	}
	s := &spot{dirEntry: dirEntry{name: last}, slashed: trimmed != name, lent: parent == "" && dir != unix.AT_FDCWD}
	var err error
	if s.lent {
		s.dir.fd = dir
		if s.dir.id, s.dir.mount, err = identify(dir, ""); err == nil {
			s.dir.path, err = pathOf(dir)
		}
		return s, err
	}
	s.dir, err = openParent(dir, parent)
	return s, err
}

// spotOf finds the name under which the file behind a descriptor was opened. fd must outlive the result.
//
// Expected errors: ErrOutside when it has none, or is no file of a file system.
func spotOf(fd int) (*spot, error) {
	want, err := folder{fd: fd}.stat("", unix.AT_STATX_DONT_SYNC)
	if err != nil {
		return nil, err
	}
	p := ""
	for range 10 { // it may be renamed while we look
		now, err := pathOf(fd)
		switch {
		case err != nil:
			return nil, err
		case want.id == nothing, want.st.Nlink == 0, !strings.HasPrefix(now, "/"), now == "/":
			return nil, ErrOutside
		case p == now, isSilly(path.Base(now)), Removed(now) != "":
			if want.is(unix.S_IFDIR) {
				return nil, ErrOutside
			}
			// Another node may have moved it, and this one may never learn where.
			return &spot{dirEntry: dirEntry{dir: folder{fd: fd, id: want.id, mount: want.mount, path: now}}, lent: true}, nil
		}
		p = now
		d, err := openFolder(unix.AT_FDCWD, path.Dir(p))
		if err != nil { // it is gone, too, or closed to us
			continue
		}
		if id, _, err := d.identify(path.Base(p)); err == nil && id == want.id {
			return &spot{dirEntry: dirEntry{dir: d, name: path.Base(p)}, opened: want.st.Ino}, nil
		}
		d.close()
	}
	return nil, ErrOutside
}

// within makes the spot use the IDs of a volume.
func (s *spot) within(v *volume) (err error) {
	if s.dir.ids = v.store.ids; v.store.ids != nil {
		s.dir.id, _, err = s.dir.identify("")
	}
	return err
}

// look finds out what the name leads to. With remote, it does not trust this node's cache.
//
// Expected errors: ESTALE, after which the path leads elsewhere; those of a look-up.
func (s *spot) look(remote bool) (err error) {
	sync := unix.AT_STATX_DONT_SYNC // which does not make a file server flush the file either
	if remote {
		if err := s.refreshDir(); err != nil {
			return err
		}
		if sync = 0; s.name == "" {
			askAgain(unix.AT_FDCWD, s.dir.path) // before it is opened again
		} else {
			askAgain(s.dir.fd, s.name)
		}
	}
	s.file, err = s.dir.stat(s.name, sync)
	return err
}

// refreshDir makes this node distrust the names that it has cached as missing. For new files, once in a tick will do: what other
// nodes of the job have made meanwhile has a record, and the call is then prepared again without dirCache.
func (s *spot) refreshDir() error {
	if now := time.Now(); s.cached != nil {
		if last := s.cached.refreshed.Load(); s.mayBeNew && last != nil && now.Sub(*last) < remoteTick {
			return nil
		}
		defer s.cached.refreshed.Store(&now)
	}
	if _, err := fresh(s.dir.fd, ""); errors.Is(err, unix.ESTALE) {
		s.dir.uncache()
		return err
	}
	return nil
}
