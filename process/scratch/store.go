package scratch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/fdkind"
)

// ErrChanged means that a file changed between the stall and Store. The next try copies it in the stall.
var ErrChanged = errors.New("it changed before it was stored")

// writeBuffer is how much is read before it is written, in bytes.
const writeBuffer = 8 << 20

// storer is one call of Store.
type storer struct {
	*Set
	root string
	out  *image.PageWriter
	buf  []byte
	used int // bytes of buf that out still needs
}

// Store writes the files of the tree root into an image. s may be nil.
//
// Expected errors: ErrChanged; those of the file systems.
func (s *Set) Store(ctx context.Context, root string, w *image.Writer) error {
	if s.Empty() {
		return nil
	}
	buf, err := unix.Mmap(-1, 0, writeBuffer, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Munmap(buf) }() // aligned for direct I/O
	err = (&storer{Set: s, root: root, buf: buf}).run(ctx, w)
	if errors.Is(err, ErrChanged) {
		s.tracker.mu.Lock()
		defer s.tracker.mu.Unlock()
		s.tracker.spoolAll = true
	}
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		largest := slices.MaxFunc(s.files, func(a, b *file) int { return cmp.Compare(a.bytes, b.bytes) })
		return fmt.Errorf("no room for %s of scratch files, such as %s (make room, or store the checkpoints elsewhere): %w", job.SizeText(s.Bytes()), largest.path, err)
	}
	return err
}

func (s *storer) run(ctx context.Context, w *image.Writer) (err error) {
	files := slices.SortedFunc(slices.Values(s.files), func(a, b *file) int { return cmp.Compare(a.addr, b.addr) })
	var same []image.Span
	var bytes int64
	for _, f := range files {
		if err := s.compareLate(ctx, f); err != nil {
			return err
		}
		for _, r := range f.same {
			same = append(same, image.Span(r))
		}
		bytes += kernel.Total(f.changed)
	}
	var base *image.PageReader
	if s.out, base, err = w.Scratch(bytes, s.base.epoch); err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, s.out.Close()) }()
	if base != nil {
		same = s.out.Keep(same)
	}
	for _, f := range files {
		for ; len(same) > 0 && same[0].Start < f.addr+slotOf(f.version.size); same = same[1:] {
			if err := s.writeAgain(ctx, f, kernel.Range(same[0]), base); err != nil {
				return err
			}
		}
		if err := s.writeChanged(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// compareLate finds the changed pages of a file that was not spooled.
func (s *storer) compareLate(ctx context.Context, f *file) error {
	if f.compared {
		return nil
	}
	return s.withFile(f, func(c contents) (err error) {
		if f.hasBase {
			f.same, f.changed, err = c.compare(ctx, s.base.pages, s.buf[:image.MaxRunBytes], io.Discard)
		} else {
			f.changed, err = c.extents()
		}
		return cmp.Or(err, ctx.Err())
	})
}

func (s *storer) writeChanged(ctx context.Context, f *file) error {
	if len(f.changed) == 0 {
		return nil
	}
	if f.spooled == nil {
		return s.withFile(f, func(c contents) error { return s.write(ctx, f.changed, c.read) })
	}
	in := io.NewSectionReader(f.spooled.Outer())
	return s.write(ctx, f.changed, func(_ uint64, dst []byte) error {
		_, err := io.ReadFull(in, dst)
		return err
	})
}

// writeAgain writes unchanged pages that the image cannot share with its base, which is nil if it is gone.
func (s *storer) writeAgain(ctx context.Context, f *file, r kernel.Range, base *image.PageReader) error {
	return s.write(ctx, []kernel.Range{r}, func(addr uint64, dst []byte) error {
		if base != nil && base.ReadAt(addr, dst) == nil {
			return nil
		}
		s.tracker.Commit(nil)
		return s.withFile(f, func(c contents) error {
			err := c.read(addr, dst)
			for at := 0; err == nil && at < len(dst); at += image.PageSize {
				if !s.base.pages.Matches(addr+uint64(at), dst[at:at+image.PageSize]) {
					err = ErrChanged
				}
			}
			return err
		})
	})
}

func (s *storer) write(ctx context.Context, pages []kernel.Range, read func(addr uint64, dst []byte) error) error {
	for _, r := range kernel.Pieces(pages, image.MaxRunBytes) {
		n := int(r.End - r.Start)
		if s.used+n > len(s.buf) {
			if err := s.out.Settle(); err != nil {
				return err
			}
			s.used = 0
		}
		data := s.buf[s.used:][:n]
		s.used += n
		if err := cmp.Or(context.Cause(ctx), read(r.Start, data)); err != nil {
			return err
		}
		if err := s.out.Write(r.Start, data); err != nil {
			return err
		}
	}
	return nil
}

// withFile calls read with the open file, and checks that this is as in the stall before and after.
func (s *storer) withFile(f *file, read func(contents) error) error {
	opener := open
	if s.frozen {
		opener = openAsOwner
	}
	in, err := opener(s.root, f.path, unix.O_RDONLY)
	if fdkind.IsGone(err) || errors.Is(err, unix.EACCES) && !s.frozen {
		err = ErrChanged
	}
	if err == nil {
		defer in.Close()
		c := contents{in, f.addr, f.version.size}
		if err = s.verify(f, c); err == nil {
			err = cmp.Or(read(c), s.verify(f, c))
		}
	}
	if err != nil {
		return fmt.Errorf("scratch file %s: %w", f.path, err)
	}
	return nil
}

func (s *storer) verify(f *file, c contents) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(c.Fd()), &st); err != nil {
		return err
	}
	now := versionOf(&st)
	if s.frozen { // openAsOwner changes the ctime, and others may append to a log
		if now.ctime = f.version.ctime; now.size > f.version.size {
			now = f.version
		}
	}
	if keyOf(&st) != f.key || now != f.version {
		return ErrChanged
	}
	return nil
}
