package pause

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
)

// errReplaced means that a path leads to a different file than at the epoch, which the program has no
// right to change.
var errReplaced = errors.New("the file was replaced since the epoch")

// self is the link to the file behind a descriptor of ours.
func self(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// openAgain opens the file that had the path of f in the tree of process pid.
//
// Expected errors: errReplaced, those of image.OpenPath.
func openAgain(pid int, f *image.FileState, flags int) (int, error) {
	fd, err := image.OpenPath(proc.Root(pid), f.Path, flags|unix.O_NOCTTY, 0)
	if err != nil {
		return -1, err
	}
	same, err := f.IsAt(self(fd))
	if err == nil && !same {
		err = errReplaced
	}
	if err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// whereIs returns a path that leads to the file f, which descriptor num of process pid had: by that
// descriptor, or by the file's own path. The path is valid until done is called.
//
// Expected errors: those that isGone knows, others of open(2).
func whereIs(pid, num int, f *image.FileState) (at string, done func(), err error) {
	at = "/proc/" + strconv.Itoa(pid) + "/fd/" + strconv.Itoa(num)
	same, err := f.IsAt(at)
	if same || err != nil && !errors.Is(err, unix.ENOENT) {
		return at, func() {}, err
	}
	fd, err := openAgain(pid, f, unix.O_PATH)
	if err != nil {
		return "", nil, err
	}
	return self(fd), func() { _ = unix.Close(fd) }, nil // nothing is written through it
}

// isGone reports whether an error of openAgain says that the file is not there
// any more.
func isGone(err error) bool {
	return errors.Is(err, errReplaced) || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
}

// openAgain opens the file of a description again, which must be the one of the epoch, or its recreated
// replacement; devices have no other identity than their path.
func (pl *filePlan) openAgain(id, flags int) (int, error) {
	d := &pl.descs[id-1]
	anew := d.want.File != nil && pl.undone(d.want.Path)
	if d.want.File != nil && !anew {
		return openAgain(d.holder.c.pid, d.want.File, flags)
	}
	fd, err := image.OpenPath(proc.Root(d.holder.c.pid), d.want.Path, flags, 0)
	if err != nil || !anew {
		return fd, err
	}
	if err := pl.snap.nowIs(d.want, self(fd)); err != nil { // the next rollback finds it
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// madeAnew reports whether restoring the files had to recreate this one, because the live file cannot
// get a name again.
func (pl *filePlan) madeAnew(want *image.Description, h holder, o *openFile) bool {
	if want.File == nil || want.File.Deleted || o.stat.Nlink > 0 || !pl.undone(want.Path) {
		return false
	}
	var now unix.Stat_t
	return unix.Lstat(proc.Root(h.c.pid)+want.Path, &now) == nil && (now.Ino != o.stat.Ino || now.Dev != o.stat.Dev)
}

// find finds a file by its path in the tree of the processes that had description id.
func (pl *filePlan) find(id int, path string) (int, error) {
	return image.OpenPath(proc.Root(pl.descs[id-1].holder.c.pid), path, unix.O_PATH|unix.O_NOFOLLOW, 0)
}

// openObjectOf reopens a memfd or deleted file that a process still has, or recreates it with its contents.
func (pl *filePlan) openObjectOf(id int) (_ int, err error) {
	d := &pl.descs[id-1]
	w, sys := d.want, pl.live.sys
	for i := range pl.descs {
		if x := &pl.descs[i]; x.want.Object == w.Object && x.fd() >= 0 {
			return sys.Reopen(x.fd(), w.Flags&process.FixedFlags)
		}
	}
	o := pl.snap.objects[w.Object-1]
	fd, err := pl.makeObject(d, o)
	if err != nil {
		return -1, err
	}
	defer func() { err = errors.Join(err, unix.Close(fd)) }()
	if err := o.undoFile(context.Background(), fd); err != nil {
		return -1, err
	}
	if err := process.Seal(fd, &o.Object); err != nil {
		return -1, err
	}
	pl.made[w.Object] = true
	for i := range pl.snap.descs { // the next rollback finds it
		if x := &pl.snap.descs[i]; x.Object == w.Object && x.File != nil {
			if err := pl.snap.nowIs(x, self(fd)); err != nil {
				return -1, err
			}
		}
	}
	return sys.Reopen(fd, w.Flags&(process.FixedFlags|unix.O_APPEND))
}

// makeObject returns the file that has the name of an object, if that is the
// one of the epoch, and else a new one.
func (pl *filePlan) makeObject(d *planned, o *object) (int, error) {
	if o.Kind == image.ObjectShm || o.Kind == image.ObjectMapped {
		fd, err := openAgain(d.holder.c.pid, d.want.File, unix.O_RDWR|unix.O_NONBLOCK)
		kept := o.Kind == image.ObjectMapped && pl.files == job.FilesSave // its contents go where the name leads
		if !errors.Is(err, unix.ENOENT) && !(kept && errors.Is(err, errReplaced)) {
			return fd, err
		}
	}
	if pl.snap.maps(d.want.Object) {
		return -1, errors.New("it was closed since the epoch, while it is mapped")
	}
	return process.MakeObject(proc.Root(d.holder.c.pid), &o.Object)
}

// maps reports whether a process of the epoch had the object mapped.
func (s *snapshot) maps(object int) bool {
	for _, c := range s.procs {
		for i := range c.image.Maps {
			if c.image.Maps[i].Object == object {
				return true
			}
		}
	}
	return false
}

// holds reports whether a process of the epoch had the object open or mapped.
func (s *snapshot) holds(object int) bool {
	return s.maps(object) || slices.ContainsFunc(s.descs, func(d image.Description) bool { return d.Object == object })
}
