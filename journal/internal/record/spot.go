package record

import (
	"cmp"
	"errors"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/gate"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// spot is a name in a directory: where a call makes its change. An open file whose name was removed
// may have other, unknown names: its spot has no name, and the file as dir.
type spot struct {
	vfs.Entry

	lent     bool       // dir.fd is the caller's
	cached   *cachedDir // has dir.fd; may be nil
	slashed  bool       // the program wrote slashes after it
	opened   uint64     // the inode number of the open file that the name stands for; 0: none
	v        *Volume    // nil if it is not covered
	original *spot      // as the program has reached it, if that was by an alias

	followed  bool // it is covered, although it is not below Config.Dirs
	uncovered bool // it will be, once its directory is followed

	old      bool // it leads to a file of the epoch
	writes   bool // the call may change its contents
	mayBeNew bool // the call creates a file if there is none, and this node has not used the name in the epoch
	renamed  bool // the call may give the name to another file
	first    bool // nobody had recorded the name
}

func (s *spot) key() gate.Key { return gate.Key{Dir: string(s.Dir.ID), Name: s.Name} }

// watched is the directory as package access takes it.
func (s *spot) watched() access.Dir {
	return access.Dir{FD: s.Dir.FD, ID: string(s.Dir.ID), Path: s.Dir.Path}
}

// asCalled returns the spot with the mount and path that the program uses.
func (s *spot) asCalled() *spot { return cmp.Or(s.original, s) }

func (s *spot) close() {
	switch {
	case s == nil, s.lent:
	case s.cached != nil:
		s.cached.release()
	default:
		s.Dir.Close()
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
	s := &spot{Entry: vfs.Entry{Name: last}, slashed: trimmed != name, lent: parent == "" && dir != unix.AT_FDCWD}
	var err error
	if s.lent {
		s.Dir.FD = dir
		if s.Dir.ID, s.Dir.Mount, err = vfs.Identify(dir, ""); err == nil {
			s.Dir.Path, err = vfs.PathOf(dir)
		}
		return s, err
	}
	s.Dir, err = vfs.OpenParent(dir, parent)
	return s, err
}

// spotOf finds the name under which the file behind a descriptor was opened. fd must outlive the result.
//
// Expected errors: ErrOutside when it has none, or is no file of a file system.
func spotOf(fd int) (*spot, error) {
	want, err := vfs.Dir{FD: fd}.Stat("", unix.AT_STATX_DONT_SYNC)
	if err != nil {
		return nil, err
	}
	p := ""
	for range 10 { // it may be renamed while we look
		now, err := vfs.PathOf(fd)
		switch {
		case err != nil:
			return nil, err
		case want.ID == vfs.Nothing, want.Stat.Nlink == 0, !strings.HasPrefix(now, "/"), now == "/":
			return nil, ErrOutside
		case p == now, vfs.IsSilly(path.Base(now)), Removed(now) != "":
			if want.Is(unix.S_IFDIR) {
				return nil, ErrOutside
			}
			// Another node may have moved it, and this one may never learn where.
			return &spot{Entry: vfs.Entry{Dir: vfs.Dir{FD: fd, ID: want.ID, Mount: want.Mount, Path: now}}, lent: true}, nil
		}
		p = now
		d, err := vfs.OpenDir(unix.AT_FDCWD, path.Dir(p))
		if err != nil { // it is gone, too, or closed to us
			continue
		}
		if id, _, err := d.Identify(path.Base(p)); err == nil && id == want.ID {
			return &spot{Entry: vfs.Entry{Dir: d, Name: path.Base(p)}, opened: want.Stat.Ino}, nil
		}
		d.Close()
	}
	return nil, ErrOutside
}

// within makes the spot use the IDs of a volume.
func (s *spot) within(v *Volume) (err error) {
	if s.Dir.IDs = v.Store.IDs; v.Store.IDs != nil {
		s.Dir.ID, _, err = s.Dir.Identify("")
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
		if sync = 0; s.Name == "" {
			vfs.AskAgain(unix.AT_FDCWD, s.Dir.Path) // before it is opened again
		} else {
			vfs.AskAgain(s.Dir.FD, s.Name)
		}
	}
	s.File, err = s.Dir.Stat(s.Name, sync)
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
	if _, err := vfs.StatFresh(s.Dir.FD, ""); errors.Is(err, unix.ESTALE) {
		s.Dir.Uncache()
		return err
	}
	return nil
}
