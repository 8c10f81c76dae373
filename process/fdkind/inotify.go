package fdkind

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

var inotifyKind = Kind{
	Name: image.FDInotify, Link: "anon_inode:inotify",
	Check: checkEvents, Capture: captureInotify, CheckRollback: checkWatches,
	Paths: func(d *image.Description) (watched []string) {
		for _, w := range d.Watches {
			watched = append(watched, w.Path)
		}
		return watched
	},
	Create: func(*Restorer, *image.Description) (int, error) { return unix.InotifyInit1(unix.IN_CLOEXEC) },
}

// checkEvents refuses an inotify instance with unread events, because they cannot be put back. It runs
// before we open files, which may generate events for the program.
func checkEvents(t *Inventory, d *Description) error {
	unread := 0
	err := d.WithDup(func(fd int) (err error) {
		unread, err = unix.IoctlGetInt(fd, unix.TIOCINQ)
		return err
	})
	if err != nil {
		return fmt.Errorf("events of inotify: %w", err)
	}
	if o := d.Holders[0]; unread > 0 {
		t.RefuseForNow(o, "the program has not read all events of the files that it watches")
	}
	return nil
}

// captureInotify notes the watches, and where their files are, which the kernel does not report.
func captureInotify(t *Inventory, d *Description, o *Descriptor) error {
	if t.watched == nil {
		if err := findWatched(t); err != nil {
			t.Refuse(o, "its files were not found: %v", err)
			return nil
		}
	}
	for _, w := range o.Info.Watches {
		at, ok := t.watched[w.File]
		if !ok {
			t.Refuse(o, "the file of watch %d (inode %d) was not found: let the program have it or a directory above it open, or take the checkpoint as root", w.WD, w.File.Ino)
			continue
		}
		d.Watches = append(d.Watches, image.Watch{WD: w.WD, Mask: w.Mask, Path: at.path, Desc: at.desc, Size: at.is.Size, MtimeNS: at.is.Mtim.Nano()})
	}
	slices.SortFunc(d.Watches, func(a, b image.Watch) int { return cmp.Compare(a.WD, b.WD) })
	return nil
}

// checkWatches finds watched files that a rollback would not find again.
func checkWatches(e *Epoch) (gone []string, _ error) {
	for i := range e.Descs {
		for _, w := range e.Descs[i].Watches {
			if w.Desc != 0 || e.WillBeBack(w.Path) {
				continue // checked like other open files
			}
			fd, err := image.OpenPath(e.Root, w.Path, unix.O_PATH|unix.O_NOFOLLOW, 0)
			if IsGone(err) {
				gone = append(gone, fmt.Sprintf("file %s, which the program watches, was deleted since the epoch", w.Path))
				continue
			}
			if err == nil {
				err = unix.Close(fd)
			}
			if err != nil {
				return nil, fmt.Errorf("watched file %s: %w", w.Path, err)
			}
		}
	}
	return gone, nil
}

// Watch adds the watches of description id, each under its old number.
func (x *Restorer) Watch(id int) error {
	d := &x.Want[id-1]
	if len(d.Watches) == 0 || x.File(id) == nil {
		return nil
	}
	fd, next := x.FD(id), 1
	for i := range d.Watches {
		w := &d.Watches[i]
		if err := count(x, fd, next, w.WD); err != nil {
			return fmt.Errorf("number %d of the watch of %s: %w", w.WD, w.Path, err)
		}
		if err := watch(x, fd, w); err != nil {
			return fmt.Errorf("watch of %s: %w", w.Path, err)
		}
		next = w.WD + 1
	}
	return nil
}

// watch makes one watch, whose number is the next.
func watch(x *Restorer, instance int, w *image.Watch) (err error) {
	file := x.FD(w.Desc)
	if file < 0 {
		if file, err = x.find(w.Path); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, unix.Close(file)) }()
	}
	// Every watch has IN_UNMOUNT; without any event the kernel refuses it.
	wd, err := unix.InotifyAddWatch(instance, procfs.OwnFD(file), w.Mask|unix.IN_UNMOUNT)
	if err != nil {
		return err
	}
	if wd != w.WD {
		return fmt.Errorf("%w: it is the file of watch %d now, and was that of %d", image.ErrMismatch, wd, w.WD)
	}
	return tellChange(x, file, w)
}

// tellChange raises an event for a file that has grown or shrunk since the epoch, such as one that
// another process writes: a program that waits for the event would otherwise not check the file.
// Other changes yield a note.
func tellChange(x *Restorer, file int, w *image.Watch) error {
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
			if err := unix.UtimesNanoAt(unix.AT_FDCWD, procfs.OwnFD(file), same, 0); err == nil {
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
	x.Note(job.Notef(job.NoteState, "%s changed since the epoch, and the program, which watches it, is not told", w.Path))
	return nil
}

// mostWatches is how many watch numbers are used up at most (about 0.1 s) on a kernel that does
// not let us set the next number.
const mostWatches = 1 << 17

// count makes wd the number of the next watch, which would otherwise get the number next.
func count(x *Restorer, instance, next, wd int) (err error) {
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
		got, err := unix.InotifyAddWatch(instance, procfs.OwnFD(nobodys), unix.IN_UNMOUNT)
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
