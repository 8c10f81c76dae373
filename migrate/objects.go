package migrate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/placement"
)

// buildObjects makes the memory and files that only the image has, with their
// contents.
func (b *builder) buildObjects(ctx context.Context) error {
	b.objects.store, b.objects.files = fdstore.New(b.cfg.Sys), make([]*fdstore.File, len(b.m.Objects))
	b.readOnly, b.memfds = map[int]bool{}, map[int]bool{}
	carried, executed := carriedFiles(b.m), map[int]bool{}
	for i := range b.m.Processes {
		if p := &b.m.Processes[i]; p.ExeObject == 0 {
			executed[carried[p.Exe.Path]] = true
		}
	}
	for i := range b.m.Objects {
		o := &b.expected.Objects[i]
		if o.Kind == image.ObjectAbsent {
			if !b.puts() {
				continue
			}
			if err := process.MoveAway(b.root, o.Name, b.note); err != nil {
				return err
			}
			continue
		}
		if o.Kind == image.ObjectSysV || o.Kind == image.ObjectSpare && !b.placed(o.Name) {
			continue // made by the seed; or there is the file itself
		}
		f, err := b.makeObject(ctx, i+1, o)
		if err == nil {
			if err = b.fillObject(ctx, f, i+1, o); err == nil && executed[i+1] {
				err = unix.Fchmod(int(f.Fd()), o.Mode)
			}
			err = errors.Join(err, b.objects.put(i+1, f))
		}
		if err == nil && executed[i+1] {
			err = b.reopenReadOnly(ctx, i+1)
		} else if err == nil && o.Kind == image.ObjectSpare { // opened by its path
			err = b.objects.file(i + 1).Close()
		}
		if err != nil {
			return fmt.Errorf("object %d (%s %s): %w", i+1, o.Kind, o.Name, err)
		}
	}
	return nil
}

func (b *builder) makeObject(ctx context.Context, id int, o *image.Object) (*os.File, error) {
	if b.cfg.Tmpfs != nil && isHelper(b.m, id) {
		if f, err := makeHelperFile(ctx, &b.cfg, o); !errors.Is(err, os.ErrPermission) { // else a security policy forbids the mount
			return f, err
		}
	}
	fd, err := -1, error(nil)
	switch {
	case o.Kind == image.ObjectSpare, o.Kind == image.ObjectMapped && !b.puts():
		fd, err = b.openPath(o.Name, unix.O_RDWR, 0)
	case o.Kind == image.ObjectShm:
		if err := os.MkdirAll(filepath.Dir(filepath.Join(b.root, o.Name)), 0o700); err != nil {
			return nil, err
		}
		fallthrough
	default:
		fd, err = process.MakeObject(b.root, o)
	}
	if o.Kind == image.ObjectMapped && errors.Is(err, os.ErrPermission) {
		fd, err = b.openPath(o.Name, unix.O_RDONLY, 0)
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), o.Name), nil
}

// puts reports whether contents of regular files are put back.
func (b *builder) puts() bool {
	return b.cfg.Files != job.FilesSeek && b.cfg.Files != job.FilesVerify
}

// compareObject refuses a file whose contents are not those of the image.
func (b *builder) compareObject(ctx context.Context, f *os.File, pages *image.PageReader, o *image.Object) error {
	st, err := f.Stat()
	if err != nil {
		return err
	}
	if st.Size() != o.Size {
		return fmt.Errorf("%w: its length is %d, it was %d", image.ErrMismatch, st.Size(), o.Size)
	}
	return pages.Each(ctx, 1, func(r image.Run, data []byte) error {
		off := int64(r.Addr) //nolint:gosec // offsets in a file
		if r.Zero || off >= o.Size {
			return nil
		}
		data = data[:min(int64(len(data)), o.Size-off)]
		have := make([]byte, len(data))
		if _, err := f.ReadAt(have, off); err != nil {
			return err
		}
		if !bytes.Equal(have, data) {
			return fmt.Errorf("%w: its contents at %d are not what they were", image.ErrMismatch, off)
		}
		return nil
	})
}

func (b *builder) fillObject(ctx context.Context, f *os.File, id int, o *image.Object) error {
	if fill := b.copies[id]; fill != nil {
		return fill(ctx, b.r, f)
	}
	pages, err := b.r.Object(id)
	if err != nil {
		return err
	}
	if o.Kind == image.ObjectMapped && !b.placed(o.Name) {
		if b.cfg.Files == job.FilesVerify {
			return b.compareObject(ctx, f, pages, o)
		}
		if !b.puts() {
			return nil
		}
	}
	kept, each := objectContents(ctx, &b.cfg, o, pages)
	if err := b.newDescriptions().RestoreObject(int(f.Fd()), o, kept, each); err != nil {
		return err
	}
	return errors.Join(process.SetOwner(int(f.Fd()), o), process.Seal(int(f.Fd()), o))
}

// objectContents returns the ascending pages that o gets, and a function that supplies them. Zeroes stay holes,
// unless they have a NUMA node to be on.
func objectContents(ctx context.Context, cfg *Config, o *image.Object, pages *image.PageReader) ([]kernel.Range, func(func(uint64, []byte) error) error) {
	data, zeroes := rangesOf(pages)
	if len(placement.Of(o.Placement)) == 0 {
		zeroes = nil
	}
	workers := cmp.Or(cfg.Workers, image.Workers())
	return kernel.Joined(slices.Concat(data, zeroes)), func(write func(uint64, []byte) error) error {
		err := pages.Each(ctx, workers, func(r image.Run, data []byte) error {
			if r.Zero {
				return nil
			}
			return write(r.Addr, data)
		})
		if err != nil {
			return err
		}
		return writeZeroes(ctx, workers, zeroes, write)
	}
}
