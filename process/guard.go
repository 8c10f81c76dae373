package process

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// Guard protects what others may have written to the files that a rollback or restore changes.
type Guard struct {
	Aside      string   // the directory where discarded bytes are set aside; "": see Beside
	Beside     bool     // without Aside, they are set aside beside their file and named, unless they look like plain output
	AsideLimit int64    // its budget in bytes; 0: none
	Exempt     []string // patterns for job.Exempt: these files are neither changed nor reported

	// Witnessed says that the caller has reported what the job changed in files that it opened after the epoch.
	Witnessed bool
	// Settled has true for files that must stay as they are, and false for those that are not rolled
	// back although Descriptions.Undone says so.
	Settled map[string]bool
}

// leaves reports whether the file at path is neither changed nor reported.
func (g *Guard) leaves(path string) bool { return g.Settled[path] || job.Exempt(path, g.Exempt) }

// Settles reports whether the length of a file is the caller's business. undone is as Descriptions.Undone.
func (g *Guard) Settles(path string, undone bool) bool {
	_, listed := g.Settled[path]
	return g.leaves(path) || undone && g.Witnessed && !listed
}

// Reports is true if a file that was opened after the epoch has to be named.
func (g *Guard) Reports(path string) bool {
	return !g.Witnessed && !g.leaves(path) && !aside.Disposable(path)
}

// discard makes a change that destroys data of an unknown writer. plain says that it looks like the end of
// the job's own output.
func (x *Descriptions) discard(c aside.Change, plain bool) error {
	if err := x.Permit.ask(c.Path); err != nil {
		return err
	}
	dir := x.Guard.Aside
	if dir == "" && x.Guard.Beside && !plain {
		dir = filepath.Join(filepath.Dir(c.Path), aside.Prefix+strconv.Itoa(os.Getuid()))
	}
	if dir == "" || aside.Disposable(c.Path) {
		c.Writer = aside.Job
	}
	if x.aside == nil || x.aside.Dir != dir {
		x.aside = &aside.Store{Dir: dir, Limit: x.Guard.AsideLimit}
	}
	out, err := x.aside.Apply(c)
	switch {
	case errors.Is(err, aside.ErrUnkept):
		x.Note(job.Notef(job.NoteFile, "%s is not rolled back: %v", c.Path, err))
		return nil
	case out.Item != nil && x.Guard.Aside == "":
		x.Note(job.Notef(job.NoteInfo, "%s: what was written after the checkpoint was set aside in %s", c.Path, out.Item.File))
	}
	return err
}

// resetLength gives a regular file that is open for writing its length back, as the policy requires.
func (x *Descriptions) resetLength(f *image.FileState, flags, fd int, st *unix.Statx_t) error {
	if err := ForgetContents(fd); err != nil {
		return fmt.Errorf("drop the cached contents of %s: %w", f.Path, err)
	}
	if x.Guard.Settles(f.Path, x.undone(f.Path)) || x.restoredAsObject(f) {
		return nil
	}
	size := int64(st.Size) //nolint:gosec // a length
	why, stays, err := x.examine(f, fd, size, st.Mtime.Sec*1e9+int64(st.Mtime.Nsec))
	if err != nil {
		return err
	}
	if why.Text == "" && size < f.Size && x.Files != job.FilesSeek || x.Files == job.FilesVerify && size != f.Size {
		why = job.Notef(job.NoteFile, "it had %d bytes, and has %d", f.Size, size)
	}
	switch {
	case x.Files == job.FilesVerify && why.Text != "", x.Files != job.FilesSeek && size < f.Size:
		return fmt.Errorf("%w: %s: %s", image.ErrMismatch, f.Path, why.Text)
	case why.Text != "" && !aside.Disposable(f.Path):
		x.Note(job.Notef(why.Kind, "%s: %s", f.Path, why.Text))
	}
	if size == f.Size || x.Files == job.FilesSeek || stays {
		return nil
	}
	return x.discard(aside.Change{Path: f.Path, File: procfs.OwnFD(fd), Ranges: []aside.Range{{At: f.Size, End: size}}, Do: func() error {
		if err := x.Permit.ask(f.Path); err != nil { // the copy has taken time
			return err
		}
		if err := unix.Ftruncate(fd, f.Size); err != nil {
			return fmt.Errorf("put length back: %w", err)
		}
		return nil
	}}, why.Text == "" && flags&(unix.O_ACCMODE|unix.O_APPEND) == unix.O_WRONLY)
}

// restoredAsObject reports whether the file is mapped shared, so that RestoreObject restores its length and contents.
func (x *Descriptions) restoredAsObject(f *image.FileState) bool {
	if x.Files == job.FilesSeek || x.Files == job.FilesVerify || x.indexesLog(f.Path) {
		return false
	}
	if x.mappedFiles == nil {
		x.mappedFiles = map[string]uint64{}
		for _, p := range x.Procs {
			for i := range p.Maps {
				if v := &p.Maps[i]; v.Kind == image.MapObject && v.File != nil {
					x.mappedFiles[v.File.Path] = v.File.Ino
				}
			}
		}
	}
	inode, mapped := x.mappedFiles[f.Path]
	return mapped && inode == f.Ino
}

// examine says what has happened to a file since the epoch, and whether it must keep its length. Only output is
// cut: what was added to a database may be anybody's, and the rest is worthless without it.
func (x *Descriptions) examine(f *image.FileState, fd int, size, mtime int64) (why job.Note, stays bool, err error) {
	if x.undone(f.Path) {
		return why, false, nil
	}
	if why, err = overwritten(f, fd); err != nil {
		return why, false, err
	}
	output := slices.ContainsFunc(x.Want, func(d image.Description) bool {
		mode := d.Flags & unix.O_ACCMODE
		return d.File != nil && d.File.Path == f.Path && mode != unix.O_RDONLY &&
			(mode == unix.O_WRONLY || d.Flags&unix.O_APPEND != 0 || d.File.Offset == f.Size && !strings.HasSuffix(f.Path, "-wal"))
	})
	switch {
	case why.Kind == job.NoteOverwritten: // no descriptor that appends can have done that
		return why, !output || f.Stamp.Append, nil
	case output || x.Files == job.FilesSeek:
	case size > f.Size:
		why = job.Notef(job.NoteOverwritten, "it is open for update and has grown from %d to %d bytes, maybe by another writer: it stays as it is", f.Size, size)
	case size == f.Size && f.Stamp != nil && mtime != f.Stamp.MtimeNS && (!f.Stamp.Summed || size > image.SummedWhole):
		why = job.Notef(job.NoteOverwritten, "it was overwritten: its time of change is not what it was")
	}
	return why, !output, nil
}

// RestoreObject is WriteObject under the Guard. A named file that is as at the epoch is not touched.
// each is called twice for it.
func (x *Descriptions) RestoreObject(fd int, o *image.Object, kept []kernel.Range, each func(fn func(off uint64, data []byte) error) error) error {
	write := func() error { return WriteObject(fd, o, x.Permit, kept, each) }
	if o.Kind != image.ObjectMapped || aside.Disposable(o.Name) {
		return write()
	}
	var st unix.Stat_t
	if unix.Fstat(fd, &st) == nil && st.Size == 0 && o.Size > 0 { // made anew: the mapping needs its pages
		return write()
	}
	if x.Guard.leaves(o.Name) || x.indexesLog(o.Name) || HasContents(fd, o.Size, kept, each) {
		return nil
	}
	return x.discard(aside.Change{Path: o.Name, File: procfs.OwnFD(fd), Do: write}, false)
}

// indexesLog reports whether a file is SQLite's index of a write-ahead log that is not rolled back. With an
// old index, all users of the database would lose their newer transactions.
func (x *Descriptions) indexesLog(path string) bool {
	base, ok := strings.CutSuffix(path, "-shm")
	return ok && !x.undone(path) && slices.ContainsFunc(x.Want, func(d image.Description) bool { return d.Path == base+"-wal" && d.Object == 0 })
}

var errDiffers = errors.New("the contents differ")

// HasContents reports whether WriteObject would change nothing. In doubt it would.
func HasContents(fd int, size int64, kept []kernel.Range, each func(fn func(off uint64, data []byte) error) error) bool {
	f, err := os.OpenFile(procfs.OwnFD(fd), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	if st, err := f.Stat(); err != nil || st.Size() != size || ForgetContents(fd) != nil {
		return false
	}
	compare := func(off uint64, data []byte) error {
		have := make([]byte, len(data))
		if n, err := f.ReadAt(have, int64(off)); err != nil && !errors.Is(err, io.EOF) || !bytes.Equal(have[:n], data[:n]) {
			return errDiffers
		}
		return nil
	}
	at, zeros := int64(0), make([]byte, 64<<10)
	for _, r := range append(slices.Clip(kept), kernel.Range{Start: uint64(size)}) {
		for end := int64(r.Start); at < end; at += int64(len(zeros)) {
			if at, err = f.Seek(at, unix.SEEK_DATA); errors.Is(err, unix.ENXIO) || at >= end {
				break
			}
			if err != nil || compare(uint64(at), zeros[:min(int64(len(zeros)), end-at)]) != nil {
				return false
			}
		}
		at = int64(r.End)
	}
	return each(compare) == nil
}

// overwritten is image.FileState.Overwritten for a file that may be open for writing only.
func overwritten(f *image.FileState, fd int) (why job.Note, err error) {
	if f.Stamp == nil {
		return why, nil
	}
	again, err := unix.Open(procfs.OwnFD(fd), unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return job.Notef(job.NoteFile, "whether it was overwritten since the epoch is not known: %v", err), nil
	}
	why, err = f.Overwritten(again)
	return why, errors.Join(err, unix.Close(again))
}

// ForgetContents drops what this node has cached of a file on NFS. While a file is open for writing, the
// client takes every change on the server for its own and keeps its pages, so the program would read
// what it wrote after the epoch, although another node has put the file back.
//
// Expected errors: those of posix_fadvise(2).
func ForgetContents(fd int) error {
	if !OnNFS(procfs.OwnFD(fd)) {
		return nil
	}
	return unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED)
}

// OnNFS reports whether the file at path is on NFS. It may be, if its file system does not answer.
func OnNFS(path string) bool {
	fs, err := filesys.Stat(path)
	return err != nil && !errors.Is(err, unix.ENOENT) || fs.Kind == filesys.NFS
}
