package pause

import (
	"errors"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
)

// StdioNames returns the External names of the standard streams, by descriptor number.
func StdioNames() [3]string { return [3]string{"stdin", "stdout", "stderr"} }

// findStdio adds the standard streams that come from outside to externals: for each number the first one, in the
// order of the processes, whose other end is not the program's own. It need not belong to the first process: a
// script may give itself a pipe as output and leave the output that it was started with to the pipe's reader.
func (t *fileTable) findStdio() error {
	given := map[string]bool{}
	for _, o := range t.files {
		inherited := func(x External) bool { return x.Inherited && x.Dev == o.stat.Dev && x.Ino == o.stat.Ino }
		if o.num > 2 || given[StdioNames()[o.num]] || slices.ContainsFunc(t.externals, inherited) {
			continue
		}
		outside, err := t.fromOutside(o)
		if err != nil {
			return err
		}
		if name := StdioNames()[o.num]; outside {
			given[name] = true
			t.externals = append(t.externals, External{Name: name, Rank: o.p.Rank, Dev: o.stat.Dev, Ino: o.stat.Ino})
		}
	}
	return nil
}

// fromOutside reports whether an outside process has the other end of a standard stream: a terminal, or
// a pipe or socket that the processes do not have among themselves. Regular files and devices like
// /dev/null belong to the program.
func (t *fileTable) fromOutside(o *openFile) (bool, error) {
	switch o.stat.Mode & unix.S_IFMT {
	case unix.S_IFCHR:
		if o.terminal != (fileKey{}) {
			return false, nil
		}
		if o.hungUp {
			break // a process that was started with it still has it
		}
		major := unix.Major(o.stat.Rdev)
		return major == 4 || major == 5 || major >= 136 && major <= 143, nil
	case unix.S_IFIFO:
		if other, err := t.hasOtherEnd(o); err != nil || !other {
			return true, err
		}
	case unix.S_IFSOCK:
		if t.set != nil {
			if _, ok := t.set.At(o.p.PID, o.num); ok {
				return false, nil // the set reports connections that lead outside
			}
		}
		info, err := t.sys.UnixSocket(o.stat.Ino)
		if errors.Is(err, unix.ENOENT) {
			break // of another family
		}
		if err != nil || info.PeerIno != 0 && !t.hasInode(info.PeerIno) {
			return true, err
		}
	default:
		return false, nil
	}
	return givenBy(t.files[0].p.PID, o)
}

// hasOtherEnd reports whether the processes have the other end of a pipe, or
// nobody has it any more.
func (t *fileTable) hasOtherEnd(o *openFile) (bool, error) {
	mode := o.info.Flags & unix.O_ACCMODE
	for _, x := range t.files {
		if x.stat.Ino == o.stat.Ino && x.stat.Dev == o.stat.Dev && x.info.Flags&unix.O_ACCMODE != mode {
			return true, nil
		}
	}
	fd, err := t.dup(o)
	if err != nil {
		return false, err
	}
	return mode == unix.O_RDWR || hungUp(fd), unix.Close(fd)
}

// hasEnded reports whether d is the pipe or socket of that link, and its other end is closed. In that
// state only the link shows that it came from outside.
func (t *fileTable) hasEnded(d *description, link string) bool {
	kinds := []image.FDKind{image.FDPipe, image.FDFifo, image.FDUnix, image.FDUnixPair}
	if !slices.Contains(kinds, d.Kind) || d.holders[0].link != link {
		return false
	}
	fd, err := t.dup(d.holders[0])
	if err != nil {
		return false // making it anew reports the error
	}
	defer func() { _ = unix.Close(fd) }() // a duplicate
	return hungUp(fd)
}

func (t *fileTable) hasInode(ino uint64) bool {
	for _, x := range t.files {
		if x.stat.Ino == ino && x.stat.Mode&unix.S_IFMT == unix.S_IFSOCK {
			return true
		}
	}
	return false
}

// hungUp reports whether the other end of a pipe is closed.
func hungUp(fd int) bool {
	poll := []unix.PollFd{{Fd: int32(fd)}}
	n, err := unix.Poll(poll, 0)
	return err == nil && n == 1 && poll[0].Revents&(unix.POLLHUP|unix.POLLERR) != 0
}

// givenBy reports whether an ancestor of pid has the file as well: then the program was started with
// it, whichever process has the other end now. The search ends at a process that we may not inspect.
func givenBy(pid int, o *openFile) (bool, error) {
	for {
		st, err := proc.ReadStatus(pid)
		if err != nil {
			return false, err
		}
		if pid = st.PPid; pid == 0 {
			return false, nil
		}
		nums, err := proc.FDs(pid)
		if err != nil {
			return false, nil //nolint:nilerr // see above
		}
		for _, num := range nums {
			link, err := os.Readlink("/proc/" + strconv.Itoa(pid) + "/fd/" + strconv.Itoa(num))
			if err == nil && link == o.link {
				return true, nil
			}
		}
	}
}

// externalsOf returns the externals that o may be.
func (t *fileTable) externalsOf(o *openFile) (list []External, err error) {
	for _, x := range t.externals {
		if x.Dev != o.stat.Dev || x.Ino != o.stat.Ino {
			continue
		}
		if x.FD == 0 {
			list = append(list, x)
			continue
		}
		order, err := t.sys.Kcmp(os.Getpid(), o.p.PID, kernel.KcmpFile, uintptr(x.FD), uintptr(o.num))
		if err != nil || order == 0 {
			return []External{x}, err
		}
	}
	return list, nil
}

// external returns the name of a file that comes from outside. If it has several, as a terminal does,
// the name that matches the descriptor's number wins, then the one that matches its direction: a
// restart may supply a different file for each name.
func external(o *openFile, externals []External) (name string, ok bool) {
	best := -1
	for _, x := range externals {
		if x.Dev != o.stat.Dev || x.Ino != o.stat.Ino {
			continue
		}
		fits := 0
		switch reads := o.info.Flags&unix.O_ACCMODE == unix.O_RDONLY; {
		case o.num < 3 && x.Name == StdioNames()[o.num]:
			fits = 2
		case reads == (x.Name == "stdin"):
			fits = 1
		}
		if fits > best {
			name, best = x.Name, fits
		}
	}
	return name, best >= 0
}
