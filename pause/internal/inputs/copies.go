package inputs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/memory"
)

// What the image of a pod keeps of its inputs, in bytes.
const (
	allCode     = 1 << 30
	allData     = 64 << 20
	largestData = 16 << 20
	allIfTight  = 16 << 20 // of code, and of data, where room is short
	worthReuse  = 8 << 20  // below this, images of separate commands stay independent
)

// chooseCopies returns the inputs whose contents the image keeps: programs first, then in the order of list.
// A file that is open for writing is an input only if its contents are older than started.
func chooseCopies(list []*inputFile, started time.Time, tight bool) (kept []*inputFile) {
	code, data := int64(allCode), int64(allData)
	if tight {
		code, data = allIfTight, allIfTight
	}
	for _, programs := range []bool{true, false} {
		for _, in := range list {
			left := &code
			if !in.Code {
				left = &data
			}
			switch {
			case in.program != programs, !in.users, in.Sum == 0, in.volatile:
			case in.Size > *left, !in.Code && in.Size > largestData:
			case in.Writable && (in.Size == 0 || !time.Unix(0, in.since).Before(started)):
			default:
				*left -= in.Size
				kept = append(kept, in)
			}
		}
	}
	return kept
}

// haveRoom reports whether those of the copies that the base lacks fit beside the rest of the image.
func haveRoom(kept []*inputFile, w *image.Writer) bool {
	if len(kept) == 0 {
		return true
	}
	var bytes int64
	old := map[uint64]bool{}
	for _, in := range w.BaseInputs() {
		old[in.Sum] = old[in.Sum] || in.Copy != 0
	}
	for _, in := range kept {
		if !old[in.Sum] {
			bytes += in.Size
		}
	}
	return bytes == 0 || w.Fits(bytes) == nil
}

// writeCopies puts the contents of inputs into an image. Those that its base has are shared, not written again.
func writeCopies(ctx context.Context, root string, kept []*inputFile, w *image.Writer) (err error) {
	if len(kept) == 0 {
		return nil
	}
	shared := placeCopies(kept, w.BaseInputs())
	buf, err := unix.Mmap(-1, 0, image.MaxRunBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Munmap(buf) }() // not of the heap, where it would linger
	pw, err := w.Inputs()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pw.Close()) }()
	var all []kernel.Range
	for _, in := range kept {
		all = append(all, kernel.Range(in.Span()))
	}
	left := memory.Keep(pw, all, shared)
	for i, in := range kept {
		if err := in.write(ctx, root, kernel.Intersect(all[i:i+1], left), buf, pw); err != nil {
			return fmt.Errorf("keep a copy of %s: %w", in.Path, err)
		}
	}
	return nil
}

// EpochWithCopies returns the newest committed epoch before id if its copies are large and intact, or else 0.
// They are read for that: a restart may have passed over this image because it is damaged.
func EpochWithCopies(ctx context.Context, dir *image.JobDir, id image.Identity) job.Epoch {
	all, err := dir.Epochs()
	all = slices.DeleteFunc(all, func(e image.EpochInfo) bool { return !e.Committed || e.Epoch >= id.Epoch })
	if err != nil || len(all) == 0 {
		return 0
	}
	r, err := dir.Open(all[len(all)-1].Epoch, id.Pod)
	if err != nil {
		return 0
	}
	defer func() { _ = r.Close() }() // read only
	m := r.Manifest()
	var size int64
	for i := range m.Inputs {
		if m.Inputs[i].Copy != 0 {
			size += m.Inputs[i].Size
		}
	}
	for i := range m.Objects {
		if slices.ContainsFunc(m.Processes, func(p image.Process) bool { return p.ExeObject == i+1 }) {
			size += m.Objects[i].Size
		}
	}
	if size < worthReuse || m.Incarnation > id.Incarnation || r.VerifyInputs(ctx) != nil {
		return 0
	}
	return m.Epoch
}

// placeCopies gives the copies their addresses, sorts them by those, and returns the pages that base has.
func placeCopies(kept []*inputFile, base []image.Input) (shared []kernel.Range) {
	free, before := uint64(image.PageSize), map[string]*image.Input{}
	for i := range base {
		if old := &base[i]; old.Copy != 0 && old.Size > 0 {
			free, before[old.Path] = max(free, old.Span().End), old
		}
	}
	for _, in := range kept {
		if old := before[in.Path]; old != nil && old.Size == in.Size && old.Sum == in.Sum {
			in.Copy = old.Copy
			shared = append(shared, kernel.Range(in.Span()))
			continue
		}
		in.Copy = free
		free = in.Span().End
	}
	slices.SortStableFunc(kept, func(a, b *inputFile) int { return cmp.Compare(a.Copy, b.Copy) })
	return shared
}

// write writes some pages of the copy, through buf. If the file changes meanwhile, it has no copy.
func (in *inputFile) write(ctx context.Context, root string, pages []kernel.Range, buf []byte, pw *image.PageWriter) error {
	if len(pages) == 0 {
		return nil
	}
	f, _ := in.open(root)
	if f == nil {
		in.Copy = 0
		return nil
	}
	defer func() { _ = f.Close() }() // read only
	for _, r := range kernel.Pieces(pages, uint64(len(buf))) {
		n, err := f.ReadAt(buf[:r.Len()], int64(r.Start-in.Copy))
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		clear(buf[n:r.Len()])
		if err := cmp.Or(pw.Write(r.Start, buf[:r.Len()]), pw.Settle(), context.Cause(ctx)); err != nil {
			return err
		}
	}
	if _, same := in.stat(f); !same {
		in.Copy = 0
	}
	return nil
}
