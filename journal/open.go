package journal

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// Open is openat(2). The descriptor is close-on-exec, but its flags do not show that.
//
// It returns ErrOutside for directories, devices, FIFOs without O_NONBLOCK, and for calls that
// change nothing.
func (j *Journal) Open(at At, flags int, mode uint32) (int, error) {
	return j.open(at, flags, mode, new(bool))
}

// OpenAnnounced is Open for a caller that can announce changes made through the descriptor, so that
// a large file need not be copied. If announce is true, the caller must pass every change to
// NoteWrite before it is made, until it calls NoteUnannounced.
func (j *Journal) OpenAnnounced(at At, flags int, mode uint32) (fd int, announce bool, err error) {
	announce = true
	fd, err = j.open(at, flags, mode, &announce)
	return fd, announce, err
}

// open clears announce where announcing gains nothing.
func (j *Journal) open(at At, flags int, mode uint32, announce *bool) (int, error) {
	if flags&(unix.O_PATH|unix.O_DIRECTORY) != 0 || flags&(unix.O_ACCMODE|unix.O_CREAT|unix.O_TRUNC) == 0 {
		return -1, ErrOutside
	}
	fd := -1
	err := resolved(j, func() (*spot, error) { return j.openSpot(at, flags) }, func(s *spot) error {
		return s.change(func(e *epoch, s *spot) (err error) {
			*announce = *announce && s.v.needsBlocks()
			fd, err = s.open(e, flags, mode, announce)
			return err
		})
	}, func() (err error) {
		fd, err = openFile(at.Dir, at.Name, flags, mode)
		return err
	})
	return fd, err
}

// exclusive reports whether a call with these flags fails when there is a file.
func exclusive(flags int) bool {
	const both = unix.O_CREAT | unix.O_EXCL
	return flags&both == both
}

// follows reports whether a call with these flags opens what a symbolic link leads to.
func follows(flags int) bool { return flags&unix.O_NOFOLLOW == 0 && !exclusive(flags) }

// openSpot finds the name that a call opens, through symbolic links, also those to files
// that it is going to make.
func (j *Journal) openSpot(at At, flags int) (*spot, error) {
	held := folder{fd: -1}
	defer func() { held.close() }()
	for range 40 {
		s, err := j.spot(at)
		if err != nil {
			return nil, err
		}
		if s.call != s.name && flags&unix.O_CREAT != 0 {
			s.close()
			return nil, ErrOutside // EISDIR
		}
		var st unix.Stat_t
		err = unix.Fstatat(s.dir.fd, s.name, &st, unix.AT_SYMLINK_NOFOLLOW)
		if err == unix.ESTALE {
			s.dir.uncache()
		}
		if err == unix.ENOENT || err == nil && (st.Mode&unix.S_IFMT != unix.S_IFLNK || !follows(flags)) {
			return s, nil
		}
		held.close()
		held = s.dir
		if err != nil {
			return nil, err
		}
		t, err := j.target(At{Dir: held.fd, Name: s.call}, true)
		if err != unix.ENOENT || flags&unix.O_CREAT == 0 {
			return t, err
		}
		text, err := readLink(held.fd, s.name)
		if err != nil {
			return nil, err
		}
		at = At{Dir: held.fd, Name: text}
	}
	return nil, unix.ELOOP
}

// open opens the file for the program, with its flags and rights.
func (s *spot) open(e *epoch, flags int, mode uint32, announce *bool) (int, error) {
	f, err := look(s.dir.fd, s.name)
	if err != nil {
		return -1, err
	}
	if f.id != nothing && !exclusive(flags) {
		if f.is(unix.S_IFLNK) && follows(flags) {
			return -1, errMoved
		}
		if !f.is(unix.S_IFREG) && !f.is(unix.S_IFLNK) {
			*announce = false
			return s.openSpecial(f, flags, mode)
		}
	}
	announced := *announce
	writes := flags&unix.O_ACCMODE != unix.O_RDONLY || flags&unix.O_TRUNC != 0
	if f.id != nothing && (exclusive(flags) || !writes) { // it changes nothing
		return openFile(s.dir.fd, s.call, flags, mode)
	}
	deferred := announced && flags&unix.O_TRUNC == 0 && e.canDefer(s, f)
	if !deferred {
		if err := s.keepForOpen(e, f, flags, announced); err != nil {
			return -1, err
		}
	}
	fd, err := s.openTracked(e, f, flags, mode, deferred)
	if err == nil && announced && f.id == nothing {
		e.created(fd)
	}
	return fd, err
}

// openSpecial opens a socket or FIFO under the lock, unless that may block. By the time of the program's own
// call, another process could have put a regular file there.
func (s *spot) openSpecial(f file, flags int, mode uint32) (int, error) {
	if f.is(unix.S_IFSOCK) || f.is(unix.S_IFIFO) && flags&unix.O_NONBLOCK != 0 {
		return openFile(s.dir.fd, s.call, flags, mode)
	}
	return -1, ErrOutside
}

// openTracked opens a file, and records that the job can write to it. f is what the name led to before.
func (s *spot) openTracked(e *epoch, f file, flags int, mode uint32, deferred bool) (int, error) {
	empty := f.id == nothing || flags&unix.O_TRUNC != 0
	if f.id != nothing {
		e.readEvents()
	}
	idle := !empty && flags&unix.O_APPEND != 0 && e.tracks() && e.watches[f.id] == nil && e.access(f.id).state == accessNone
	alone := f.is(unix.S_IFREG) && e.opening(s, f.id, !empty && !deferred)
	fd, err := openFile(s.dir.fd, s.call, flags, mode)
	if err != nil {
		return fd, err
	}
	id, _, unknown := identify(fd, "")
	if unknown != nil {
		e.untrack()
	}
	if id != f.id {
		alone = e.opening(s, id, false)
	}
	if alone && flags&unix.O_ACCMODE != unix.O_RDONLY {
		e.watchClose(s, id, opened{own: empty && flags&unix.O_APPEND == 0, deferred: deferred, idle: idle})
	}
	if !deferred {
		s.v.logWritten(s.path())
	}
	if flags&unix.O_APPEND != 0 {
		s.v.appending(id, s.path())
	}
	return fd, nil
}

// keepForOpen notes a name, and keeps what a descriptor with these flags could destroy.
func (s *spot) keepForOpen(e *epoch, f file, flags int, announced bool) (err error) {
	e.keepName(s)
	if f.is(unix.S_IFREG) && changesOld(flags) && e.mustCopy(f.id) {
		large := flags&unix.O_TRUNC != 0 && f.takes() > e.v.j.quick
		if large {
			e.unwatch(f.id) // the trial open would count as somebody else's
		}
		if err := s.mayOpen(flags, large); err != nil {
			return err // no copy for a call that fails
		}
		switch {
		case announced && flags&unix.O_TRUNC == 0:
			err = e.keepAnnounced(s, f)
		case !large || !e.putInstead(s, f):
			err = e.keepContents(s, f, e.v.j.cfg.Largest)
		}
	}
	return err
}

// mayOpen returns the error that an open would fail with. Watchers of the file see every open and
// close, so it really opens the file only if the file would otherwise be replaced in vain.
func (s *spot) mayOpen(flags int, replaced bool) error {
	if replaced {
		fd, err := openFile(s.dir.fd, s.call, flags&^(unix.O_CREAT|unix.O_TRUNC), 0)
		if err == nil {
			err = unix.Close(fd)
		}
		return err
	}
	mode := uint32(unix.W_OK)
	if flags&unix.O_ACCMODE != unix.O_WRONLY {
		mode |= unix.R_OK
	}
	return unix.Faccessat(s.dir.fd, s.call, mode, unix.AT_EACCESS)
}

// changesOld reports whether a descriptor with these flags can change what is in the file,
// not only add to it.
func changesOld(flags int) bool {
	return !exclusive(flags) && (flags&unix.O_TRUNC != 0 || flags&unix.O_ACCMODE != unix.O_RDONLY && flags&unix.O_APPEND == 0)
}

// openFile opens a file for the program. O_CLOEXEC would show in its flags.
func openFile(dir int, name string, flags int, mode uint32) (int, error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := unix.Openat(dir, name, flags&^unix.O_CLOEXEC, mode)
	if err == nil {
		unix.CloseOnExec(fd)
	}
	return fd, err
}
