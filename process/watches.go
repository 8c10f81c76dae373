package process

import (
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// Watch adds the watches to the recreated inotify instances, each under its old number. Call it
// when nothing else touches files any more: the program would get events for such accesses.
//
// Expected errors: image.ErrMismatch (files of two watches are one now, or a number
// cannot be reached); those of Find and of inotify_add_watch(2).
func (x *Descriptions) Watch() error {
	for i := range x.Want {
		if err := x.watchAll(i + 1); err != nil {
			return x.named(i+1, err)
		}
	}
	return nil
}

func (x *Descriptions) watchAll(id int) error {
	d, fd := &x.Want[id-1], x.FD(id)
	if fd < 0 || d.Kind != image.FDInotify {
		return nil
	}
	next := 1
	for i := range d.Watches {
		w := &d.Watches[i]
		if err := x.count(fd, next, w.WD); err != nil {
			return fmt.Errorf("number %d of the watch of %s: %w", w.WD, w.Path, err)
		}
		if err := x.watch(id, fd, w); err != nil {
			return fmt.Errorf("watch of %s: %w", w.Path, err)
		}
		next = w.WD + 1
	}
	return nil
}

// watch makes one watch, whose number is the next.
func (x *Descriptions) watch(id, instance int, w *image.Watch) (err error) {
	file := x.FD(w.Desc)
	if file < 0 {
		if file, err = x.find(w.Path); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, unix.Close(file)) }()
	}
	// Every watch has IN_UNMOUNT; without any event the kernel refuses it.
	wd, err := unix.InotifyAddWatch(instance, self(file), w.Mask|unix.IN_UNMOUNT)
	if err != nil {
		return err
	}
	if wd != w.WD {
		return fmt.Errorf("%w: it is the file of watch %d now, and was that of %d", image.ErrMismatch, wd, w.WD)
	}
	return x.tellChange(file, w)
}

// tellChange raises an event for a file that has grown or shrunk since the epoch, such as one that
// another process writes: a program that waits for the event would otherwise not check the file.
// Other changes yield a note.
func (x *Descriptions) tellChange(file int, w *image.Watch) error {
	var st unix.Stat_t
	if err := unix.Fstat(file, &st); err != nil {
		return err
	}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		if st.Size == w.Size {
			return nil
		}
		if w.Mask&unix.IN_MODIFY != 0 {
			// Setting the modification time to its current value raises exactly this event.
			same := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, st.Mtim}
			if err := unix.UtimesNanoAt(unix.AT_FDCWD, self(file), same, 0); err == nil {
				return nil
			}
		}
	case unix.S_IFDIR:
		if st.Mtim.Nano() == w.MtimeNS {
			return nil
		}
	default:
		return nil
	}
	x.Note(job.Notef(job.NoteDoubt, "%s changed since the epoch, and the program, which watches it, is not told", w.Path))
	return nil
}

// mostWatches is how many watch numbers are used up at most (about 0.1 s) on a kernel that does
// not let us set the next number.
const mostWatches = 1 << 17

// count makes wd the number of the next watch, which would otherwise get the number next.
func (x *Descriptions) count(instance, next, wd int) (err error) {
	if next == wd {
		return nil
	}
	if err := x.Sys.SetNextWatch(instance, wd); !errors.Is(err, unix.ENOTTY) {
		return err
	}
	if wd > mostWatches {
		return fmt.Errorf("%w: this kernel gives numbers in their order only", image.ErrMismatch)
	}
	nobodys, err := unix.MemfdCreate("watched", unix.MFD_CLOEXEC)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unix.Close(nobodys)) }()
	for ; next < wd; next++ {
		got, err := unix.InotifyAddWatch(instance, self(nobodys), unix.IN_UNMOUNT)
		if err == nil {
			_, err = unix.InotifyRmWatch(instance, uint32(got)) //nolint:gosec // not negative
		}
		if err == nil {
			err = forget(instance, got)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// forget dequeues the event that reports the removal of watch wd.
func forget(instance, wd int) error {
	event := make([]byte, unix.SizeofInotifyEvent)
	if _, err := unix.Read(instance, event); err != nil {
		return err
	}
	if int(binary.LittleEndian.Uint32(event)) != wd || binary.LittleEndian.Uint32(event[4:])&unix.IN_IGNORED == 0 {
		return errors.New("an event came while numbers were counted up")
	}
	return nil
}
