package pause

import (
	"context"
	"errors"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
)

// self is the link to the file behind a descriptor of ours.
func self(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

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
	fd, err := process.OpenSame(proc.Root(pid), f, unix.O_PATH)
	if err != nil {
		return "", nil, err
	}
	return self(fd), func() { _ = unix.Close(fd) }, nil // nothing is written through it
}

// isGone reports whether an error of process.OpenSame says that the file is not there
// any more.
func isGone(err error) bool {
	return errors.Is(err, process.ErrReplaced) || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
}

// madeAnew reports whether restoring the files had to recreate this one, because the live file cannot
// get a name again.
func (pl *filePlan) madeAnew(want *image.Description, h holder, o *openFile) bool {
	if want.File == nil || want.File.Deleted || o.stat.Nlink > 0 || !pl.undone(want.Path) {
		return false
	}
	var now unix.Stat_t
	at := proc.Root(h.c.pid) + want.Path
	return unix.Lstat(at, &now) == nil && (now.Ino != o.stat.Ino || now.Dev != o.stat.Dev) && process.Recreated(want, at)
}

// misnamed reports whether another node has given a file its name back. The live description would go on
// showing the name that it had here last, and the next checkpoint would note that.
func (pl *filePlan) misnamed(want *image.Description, o *openFile) bool {
	if want.File == nil || want.File.Deleted || !pl.undone(want.Path) {
		return false
	}
	link, err := os.Readlink(o.path())
	return err == nil && link != want.Path && process.OnNFS(o.path())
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
	if err := o.rollBackFile(context.Background(), fd, pl.ours); err != nil {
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
		fd, err := process.OpenSame(proc.Root(d.holder.c.pid), d.want.File, unix.O_RDWR|unix.O_NONBLOCK)
		kept := o.Kind == image.ObjectMapped && pl.files == job.FilesSave // its contents go where the name leads
		if !errors.Is(err, unix.ENOENT) && !(kept && errors.Is(err, process.ErrReplaced)) {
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
