package scratch

import (
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/process/fdkind"
)

// Restorer gives existing files of the tree Root the contents that an image has for them.
type Restorer struct {
	Root   string
	Pages  *image.PageReader
	Permit func(path string) error // asked before a file is changed; may be nil

	buf []byte
}

// difference is what has to change in a file.
type difference struct {
	resize      bool
	write, zero []kernel.Range
}

func (d difference) none() bool { return !d.resize && len(d.write)+len(d.zero) == 0 }

func (r *Restorer) compare(ctx context.Context, at *image.Place) (d difference, err error) {
	f, err := openAsOwner(r.Root, at.Path, unix.O_RDONLY)
	if err != nil {
		return d, err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return d, err
	}
	if r.buf == nil {
		r.buf = make([]byte, image.MaxRunBytes)
	}
	same, changed, err := contents{f, at.Data, min(at.Size, st.Size())}.compare(ctx, r.Pages, r.buf, io.Discard)
	var data []kernel.Range
	for _, run := range r.Pages.Overlapping(at.Data, at.Data+pageEnd(at.Size)) {
		if !run.Zero {
			data = extend(data, kernel.Range{Start: run.Addr, End: run.End()})
		}
	}
	return difference{resize: st.Size() != at.Size, write: kernel.Subtract(data, same), zero: kernel.Subtract(changed, data)}, err
}

// Equal reports whether the file has its contents already.
func (r *Restorer) Equal(ctx context.Context, at *image.Place) bool {
	d, err := r.compare(ctx, at)
	return err == nil && d.none()
}

// Restore writes the pages of the file that differ, and sets its length and times.
func (r *Restorer) Restore(ctx context.Context, at *image.Place) error {
	d, err := r.compare(ctx, at)
	if err == nil && !d.none() {
		err = r.apply(ctx, at, d)
	}
	if err == nil {
		err = SetTimes(unix.AT_FDCWD, r.Root+at.Path, at)
	}
	if err != nil {
		return fmt.Errorf("restore the scratch file %s: %w", at.Path, err)
	}
	return nil
}

func (r *Restorer) apply(ctx context.Context, at *image.Place, d difference) (err error) {
	permitted := func() error {
		if r.Permit == nil {
			return ctx.Err()
		}
		return errors.Join(ctx.Err(), r.Permit(at.Path))
	}
	if err := permitted(); err != nil {
		return err
	}
	f, err := openAsOwner(r.Root, at.Path, unix.O_RDWR)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := f.Truncate(at.Size); err != nil {
		return err
	}
	for _, z := range d.zero {
		if err := filesys.ZeroRange(int(f.Fd()), int64(z.Start-at.Data), int64(z.End-at.Data)); err != nil {
			return err
		}
	}
	for _, run := range r.Pages.Overlapping(at.Data, at.Data+pageEnd(at.Size)) {
		offset := int64(run.Addr - at.Data)
		for len(d.write) > 0 && d.write[0].End <= run.Addr {
			d.write = d.write[1:]
		}
		switch {
		case run.Zero:
			_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, offset, int64(run.Len())) // a hole reads the same
		case len(d.write) > 0 && d.write[0].Start < run.End():
			if err := errors.Join(r.Pages.ReadRun(run, r.buf), permitted()); err != nil {
				return err
			}
			if _, err := f.WriteAt(r.buf[:min(int64(run.Len()), at.Size-offset)], offset); err != nil {
				return err
			}
		}
	}
	return nil
}

// SetTimes gives name in the directory dir the times of at, if the image has them and the user may set them.
func SetTimes(dir int, name string, at *image.Place) error {
	var st unix.Stat_t
	if at.Times == nil || unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil && st.Mtim.Nano() == at.Times[1] {
		return nil
	}
	times := []unix.Timespec{unix.NsecToTimespec(at.Times[0]), unix.NsecToTimespec(at.Times[1])}
	if err := unix.UtimesNanoAt(dir, name, times, unix.AT_SYMLINK_NOFOLLOW); !errors.Is(err, unix.EPERM) {
		return err
	}
	return nil
}

// Adopt returns the set of the image r, whose files are in the tree root, and makes it the base of the next
// checkpoint. built says that the processes were just rebuilt from r, and have not run.
func (t *Tracker) Adopt(ctx context.Context, root string, r *image.Reader, built bool) (*Set, error) {
	s, places := t.Begin(), r.Manifest().Places
	for i := range places {
		at := &places[i]
		if f := s.byAddr[at.Data]; f != nil {
			s.byPath[at.Path] = f
		} else if at.Data != 0 {
			f = &file{path: at.Path, addr: at.Data}
			s.recognize(root, f, at)
			f.dated = f.dated && built
			s.insert(f)
		}
	}
	s.Settle(r)
	t.Commit(s)
	return s, t.resetNames(ctx, places)
}

// recognize records the present state of a file. It counts as that of at unless it was left as others changed it.
func (s *Set) recognize(root string, f *file, at *image.Place) {
	var st unix.Stat_t
	if f.dated = false; unix.Lstat(root+f.path, &st) == nil {
		s.observe(root, f, &st)
	}
	f.dated = f.dated && at.Times != nil && f.version.mtime == at.Times[1] && f.version.size == at.Size
	f.version.size = at.Size
}

func (t *Tracker) resetNames(ctx context.Context, places []image.Place) error {
	var names []string
	for i := range places {
		if places[i].Created {
			names = append(names, places[i].Path)
		}
	}
	if t.Journal == nil || len(names) == 0 {
		return nil
	}
	return t.Journal.ResetScratch(ctx, names)
}

// Key returns the inode of the file that has the address addr. A rollback that recreates the file updates it.
func (s *Set) Key(addr uint64) *fdkind.FileKey { return &s.byAddr[addr].key }

// Has reports whether path is a name of one of the files. s may be nil.
func (s *Set) Has(path string) bool { return s != nil && s.byPath[path] != nil }

// RollBack restores the contents of those of the epoch's places that selected returns, once they all have their
// names. s may be nil.
func (s *Set) RollBack(ctx context.Context, r *Restorer, places []image.Place, selected func(*image.Place) bool) error {
	if s == nil {
		return nil
	}
	r.Pages = s.pages
	for _, at := range places {
		f := s.byAddr[at.Data]
		if f == nil || !selected(&at) {
			continue
		}
		var st unix.Stat_t
		if f.dated && unix.Lstat(r.Root+at.Path, &st) == nil && versionOf(&st) == f.version {
			continue
		}
		if s.pages == nil {
			return fmt.Errorf("restore the scratch file %s: %w", at.Path, image.ErrIncomplete)
		}
		if err := r.Restore(ctx, &at); err != nil {
			return err
		}
		s.recognize(r.Root, f, &at)
	}
	return s.tracker.resetNames(ctx, places)
}
