package outside

import (
	"bytes"
	"errors"
	"os"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// A resumed job rewrites an outside file again, but it may read the file first, or test whether it exists:
// a counter, a restart file, the mark of a finished stage. So the log holds the contents of small files.
const (
	LargestCopy = 1 << 20 // of one file
	allCopies   = 8 << 20 // of a node in an epoch
)

const outsideAdvice = "no journal can cover it; move it to another file system, or name it with --files-exempt if the job does not read it"

// keepFormer adds the contents of a file to this node's first event of it in an epoch, appends aside.
func (r *Writer) keepFormer(ev *event) {
	if ev.File.Size == 0 && ev.Op != OpRemove || ev.Flags&unix.O_APPEND != 0 || !slices.Contains([]Op{OpOpen, OpReplace, OpRemove}, ev.Op) {
		return
	}
	var st unix.Stat_t
	if unix.Lstat(string(ev.Path), &st) != nil {
		return
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		target, _ := os.Readlink(string(ev.Path)) // else it is no link
		ev.Link = []byte(target)
		return
	}
	if ev.Op == OpRemove {
		ev.Mode = st.Mode
		if x, err := vfs.ReadXattrs(string(ev.Path)); err == nil {
			_, gid := unmapped.Owner(string(ev.Path), 0, st.Gid)
			ev.Access = &fileAccess{GID: gid, Xattrs: x}
		}
	}
	r.mu.Lock()
	fits := ev.File.Size <= LargestCopy && r.copied+ev.File.Size <= allCopies
	if fits {
		r.copied += ev.File.Size
	}
	if r.mu.Unlock(); fits {
		ev.Former = ev.contents()
	}
}

// rewritten reports whether the job has created the file or made it anew, and there is no evidence of another
// writer. A new file that it created with O_EXCL may be a lock, and is left to MakeWay, unless its
// directory is new, too.
func (f *loggedFile) rewritten() bool {
	filled := f.replaced && f.positioned // those writes are not counted
	return f.made && (f.created == "" || f.former != nil || f.inNewDir) && !f.held && !f.moved && (filled || !f.foreign) && !f.changedSinceStop()
}

// restoreRewritten gives a small file the contents that it had before the job rewrote it, or removes it if it is
// new. Any other is named. began is the time of the epoch.
func (f *loggedFile) restoreRewritten(asides *aside.Store, began time.Time) (job.Note, error) {
	name := string(f.now.Path)
	isNew := f.first.ID == "" || f.first.ID == f.created && f.first.Size == 0 // opCreated follows the call
	var st unix.Stat_t
	if unix.Lstat(name, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFREG || !isNew && unix.Access(name, unix.W_OK) != nil {
		return job.Note{}, nil //nolint:nilerr // there is no file that the job can have rewritten
	}
	c := aside.Change{Path: name, Do: f.writeFormer}
	switch {
	case !f.replaced && st.Size > 0:
		return job.Note{}, nil
	case int64(len(f.former)) != f.first.Size:
		return unsavedNote(job.NoteFile, name, "was rewritten"), nil
	case isNew && f.scratch == scratchdir.Fresh && (st.Size > 0 || !isShared(path.Dir(name))): // if it was linked or moved here, the image has it
		c.Removes, c.Do = true, func() error { return unix.Unlink(name) }
	case f.now.File.ID != f.first.ID && (st.Nlink > 1 || st.Mtim.Sec < began.Unix()-2): // linked or moved here
		return job.Note{}, nil
	// An empty one may be the lock or the log of others. A file server does not tell.
	case isNew && (st.Size > 0 || f.inNewDir && f.now.Boot == "" || isUnopened(name)):
		c.Removes, c.Do = true, func() error { return unix.Unlink(name) }
	case !f.replaced, st.Size == f.first.Size && bytes.Equal(f.former, f.now.contents()):
		return job.Note{}, nil
	}
	return Discard(asides, c)
}

// restoreRemoved brings back a small file that the job has removed, and reports whether nothing is left to do.
func (f *loggedFile) restoreRemoved() (bool, error) {
	if f.mode == 0 || f.formerInDoubt || f.now.File.ID != "" || len(f.atEpoch) > 0 || f.moved || f.named() || int64(len(f.former)) != f.first.Size {
		return false, nil
	}
	name := string(f.now.Path)
	tmp, err := os.CreateTemp(path.Dir(name), store.PlacePrefix)
	if err != nil {
		return false, err
	}
	defer func() { _ = os.Remove(tmp.Name()) }()
	_, err = tmp.Write(f.former)
	mode := f.mode
	if a := f.access; a == nil || unmapped.Chown(tmp.Name(), -1, int(a.GID)) != nil || vfs.SetXattrs(tmp.Name(), a.Xattrs) != nil {
		mode = unmapped.ForAnyGroup(mode)
	}
	err = errors.Join(err, tmp.Chmod(os.FileMode(mode).Perm()), tmp.Close(), os.Chtimes(tmp.Name(), time.Time{}, time.Unix(0, f.first.Mtime)))
	if err == nil {
		err = os.Link(tmp.Name(), name) // unlike a rename, this replaces nothing
	}
	return err == nil, err
}

// isShared reports whether a directory is sticky, as /tmp is. Only there can a scratch name be another job's, too.
func isShared(dir string) bool {
	st, err := os.Stat(dir)
	return err != nil || st.Mode()&os.ModeSticky != 0
}

// isUnopened reports whether the kernel knows that nobody has a file open.
func isUnopened(name string) bool {
	f, err := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer f.Close() // ends the lease
	_, err = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	return err == nil
}

func (f *loggedFile) writeFormer() error {
	err := f.edit(func(file *os.File) error {
		_, err := file.Write(f.former)
		return errors.Join(err, file.Truncate(f.first.Size))
	})
	if err == nil {
		_ = os.Chtimes(string(f.now.Path), time.Time{}, time.Unix(0, f.first.Mtime)) // only the owner may
	}
	return err
}
