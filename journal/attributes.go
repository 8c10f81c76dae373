package journal

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// file makes a call that acts on the file that a name leads to. before notes anything else that the
// call changes.
func (j *Journal) file(at At, follow bool, before func(e *epoch, s *spot, f file) error, call func(at At) error) error {
	return resolved(j, func() (*spot, error) { return j.named(at, follow) }, func(s *spot) error {
		return s.change(func(e *epoch, s *spot) error {
			f, err := look(s.dir.fd, s.name)
			if err != nil {
				return err
			}
			if f.id == nothing || follow && f.is(unix.S_IFLNK) {
				return errMoved
			}
			if e.keepName(s); before != nil {
				if err := before(e, s, f); err != nil {
					return err
				}
			}
			return call(s.at())
		})
	}, func() error { return call(at) })
}

// Truncate is truncate(2). Files behind descriptors: see NoteFile.
func (j *Journal) Truncate(at At, size int64) error {
	return j.file(at, true, func(e *epoch, s *spot, f file) error {
		if e.changing(s, f); size < 0 || size >= int64(f.st.Size) || unix.Faccessat(s.dir.fd, s.name, unix.W_OK, unix.AT_EACCESS) != nil {
			return nil
		}
		return e.keepContents(s, f, s.v.j.cfg.Largest)
	}, func(at At) error { return unix.Truncate(at.file(), size) })
}

func notePermissions(e *epoch, _ *spot, f file) error {
	e.changingPermissions(f.id)
	return nil
}

// Chmod is fchmodat2(2).
func (j *Journal) Chmod(at At, mode uint32, flags int) error {
	return j.file(at, follow(flags), notePermissions, func(at At) error { return unix.Fchmodat(at.Dir, at.Name, mode, flags) })
}

// Chown is fchownat(2).
func (j *Journal) Chown(at At, uid, gid, flags int) error {
	return j.file(at, follow(flags), notePermissions, func(at At) error { return unix.Fchownat(at.Dir, at.Name, uid, gid, flags) })
}

// Utimes is utimensat(2): the times of last access and change, nil for now.
func (j *Journal) Utimes(at At, times []unix.Timespec, flags int) error {
	return j.file(at, follow(flags), func(e *epoch, s *spot, f file) error {
		e.changing(s, f)
		return nil
	}, func(at At) error { return unix.UtimesNanoAt(at.Dir, at.Name, times, flags) })
}

// Setxattr is setxattr(2), and with AT_SYMLINK_NOFOLLOW in atFlags lsetxattr(2). Access
// control lists are attributes, too.
func (j *Journal) Setxattr(at At, name string, value []byte, flags, atFlags int) error {
	set := unix.Setxattr
	if !follow(atFlags) {
		set = unix.Lsetxattr
	}
	return j.file(at, follow(atFlags), notePermissions, func(at At) error { return set(at.file(), name, value, flags) })
}

// Removexattr is removexattr(2), and with AT_SYMLINK_NOFOLLOW lremovexattr(2).
func (j *Journal) Removexattr(at At, name string, atFlags int) error {
	remove := unix.Removexattr
	if !follow(atFlags) {
		remove = unix.Lremovexattr
	}
	return j.file(at, follow(atFlags), notePermissions, func(at At) error { return remove(at.file(), name) })
}

func follow(flags int) bool { return flags&unix.AT_SYMLINK_NOFOLLOW == 0 }

// file is the name for calls that take no directory.
func (a At) file() string {
	if a.Dir == unix.AT_FDCWD || a.Name == "" || a.Name[0] == '/' {
		return a.Name
	}
	return procfs.OwnFD(a.Dir) + "/" + a.Name
}

// Link is linkat(2).
func (j *Journal) Link(from, to At, flags int) error {
	if flags != 0 {
		return j.linkOpen(from, to, flags)
	}
	call := func(a, b At) error { return unix.Linkat(a.Dir, a.Name, b.Dir, b.Name, 0) }
	return j.pair(from, to, func(_ *epoch, a, b *spot) error { return call(a.at(), b.at()) }, call)
}

// linkOpen gives a name to the file that a descriptor or a symbolic link leads to. The file may
// have no name yet (O_TMPFILE).
func (j *Journal) linkOpen(from, to At, flags int) error {
	fd, err := from.Dir, error(nil)
	if from.Name != "" || flags&unix.AT_EMPTY_PATH == 0 {
		j.Reading(from)
		if fd, err = unix.Openat(from.Dir, from.Name, unix.O_PATH|unix.O_CLOEXEC, 0); err != nil {
			return err
		}
		defer func() { _ = unix.Close(fd) }()
	}
	source, err := j.spotOf(fd)
	if err != nil && !errors.Is(err, ErrOutside) {
		return err
	}
	if source != nil {
		defer source.close()
	}
	return j.at(to, func(e *epoch, s *spot) bool {
		if source != nil && source.dir.mount == s.dir.mount {
			e.keepName(source)
		}
		if f, err := look(fd, ""); err == nil && (source == nil || source.v == nil) {
			e.loseSight(nil, f)
		}
		return false
	}, func(dir int, name string) error {
		return unix.Linkat(unix.AT_FDCWD, procfs.OwnFD(fd), dir, name, unix.AT_SYMLINK_FOLLOW)
	})
}
