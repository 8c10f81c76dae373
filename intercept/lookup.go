package intercept

import (
	"cmp"
	"errors"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Lookup returns a descriptor (O_PATH) of the file that the thread finds under a name. dir is one of its descriptors, or
// AT_FDCWD. An empty name stands for dir itself.
func (t *Thread) Lookup(dir int, name string, follow bool) (fd int, err error) {
	switch {
	case path.IsAbs(name):
	case dir == unix.AT_FDCWD:
		fd, err = t.OpenLink(t.ID, "cwd")
	default:
		fd, err = t.OpenLink(t.ID, "fd/"+strconv.Itoa(dir))
	}
	if err != nil || name == "" {
		return fd, err
	}
	if fd, err := t.lookUpAtOnce(fd, name, follow); err == nil || errors.Is(err, unix.ENOENT) {
		return fd, err
	}
	if fd, name, err = t.Walk(fd, name, follow); err != nil {
		return none, err
	}
	if follow {
		return t.OpenPath(fd, name, 0)
	}
	return t.OpenPath(fd, name, unix.O_NOFOLLOW)
}

// lookUpAtOnce lets the kernel resolve a name, unless the result may depend on who asks, as below /proc/self. Of its errors
// only ENOENT is sure to be the thread's.
func (t *Thread) lookUpAtOnce(dir int, name string, follow bool) (fd int, err error) {
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	if !follow {
		how.Flags |= unix.O_NOFOLLOW
	}
	switch {
	case t.IsPlain():
	case path.IsAbs(name):
		how.Resolve |= unix.RESOLVE_IN_ROOT
		if dir, err = t.OpenLink(t.ID, "root"); err != nil {
			return none, err
		}
	default:
		how.Resolve |= unix.RESOLVE_BENEATH
	}
	fd, err = unix.Openat2(dir, name, &how)
	linked := errors.Is(err, unix.ELOOP)
	if linked {
		how.Resolve ^= unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_MAGICLINKS
		fd, err = unix.Openat2(dir, name, &how)
	}
	if err == nil {
		t.opened = append(t.opened, fd)
	}
	if linked && (err != nil || t.InProc(fd)) {
		return none, unix.ELOOP
	}
	return fd, err
}

// maxLinks is how many links a name may lead through; path_resolution(7) has 40.
const maxLinks = 40

// Walk resolves all but the last part of a name as the caller would, and with follow that too, unless it is in /proc.
// last keeps its trailing slashes.
func (t *Thread) Walk(dir int, name string, follow bool) (_ int, last string, err error) {
	for links := 0; err == nil && links <= maxLinks; {
		if strings.HasPrefix(name, "/") {
			dir, err = t.OpenLink(t.ID, "root")
			name = cmp.Or(strings.TrimLeft(name, "/"), ".")
			continue
		}
		part, rest, _ := strings.Cut(name, "/")
		rest = strings.TrimLeft(rest, "/")
		link := t.ReadLink(dir, part)
		if link != "" && t.InProc(dir) {
			if link = ""; part == "self" || part == "thread-self" { // only the kernel can follow the others
				part = strconv.Itoa(t.ID)
			}
		}
		switch {
		case link != "" && (rest != "" || follow):
			name, links = link+name[len(part):], links+1
		case rest == "":
			return dir, name, nil
		default:
			dir, err = t.OpenPath(dir, part, unix.O_DIRECTORY)
			name = rest
		}
	}
	return none, "", cmp.Or(err, ErrInvalid)
}

// ReadLink returns where a link leads to, "" when it is none.
func (t *Thread) ReadLink(dir int, name string) string {
	n, err := unix.Readlinkat(dir, name, t.worker.buf[:])
	if err != nil {
		return ""
	}
	return string(t.worker.buf[:n])
}

// InProc reports whether one of our directories is in /proc.
func (t *Thread) InProc(dir int) bool {
	return strings.HasPrefix(t.ReadLink(unix.AT_FDCWD, procfs.OwnFD(dir))+"/", "/proc/")
}

// OpenLink returns a descriptor (O_PATH) of what a link in /proc of a thread leads to.
func (t *Thread) OpenLink(tid int, what string) (fd int, err error) {
	err = t.AsInit(func() error {
		return t.worker.peeks.use(entry{tid, ""}, unix.O_PATH, func(dir int) (err error) {
			fd, err = unix.Openat(dir, what, unix.O_PATH|unix.O_CLOEXEC, 0)
			return err
		})
	})
	if errors.Is(err, unix.ENOENT) {
		err = ErrInvalid // no such descriptor
	}
	if err != nil {
		return none, err
	}
	t.opened = append(t.opened, fd)
	return fd, nil
}

// OpenPath returns a descriptor (O_PATH) of a name as init finds it.
func (t *Thread) OpenPath(dir int, name string, flags int) (int, error) {
	fd, err := unix.Openat(dir, name, flags|unix.O_PATH|unix.O_CLOEXEC, 0)
	if err == nil {
		t.opened = append(t.opened, fd)
	}
	return fd, err
}
