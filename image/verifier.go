package image

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// Verifier is Reader.Verify for the successive epochs of one pod. If the unmodified page files that it has seen
// before are very large, it reads only a part of them, another one at each epoch. The zero value is ready; it is not
// safe for concurrent use.
type Verifier struct {
	ReadBack *ReadBack // as in the Options of the images; may be nil

	intact map[fileVersion]bool
}

type fileVersion struct {
	tail    uint64
	written int64
}

// Verify checks the page files of r that the last successful call has not seen, and rechecks the others.
//
// Expected errors: those of Reader.Verify.
func (v *Verifier) Verify(ctx context.Context, r *Reader, workers int) error {
	return v.verify(ctx, r, r.files(), workers)
}

// VerifyShared is Verify without the files that the epoch of r has just written.
//
// Expected errors: as Verify.
func (v *Verifier) VerifyShared(ctx context.Context, r *Reader, workers int) error {
	return v.verify(ctx, r, slices.DeleteFunc(r.files(), func(f *pageFile) bool { return f.part.Epoch == r.manifest.Epoch }), workers)
}

func (v *Verifier) verify(ctx context.Context, r *Reader, files []*pageFile, workers int) error {
	intact := map[fileVersion]bool{}
	var seen, unseen []*pageFile
	for _, f := range files {
		var st os.FileInfo
		err := f.with(func(file *os.File) (err error) {
			st, err = file.Stat()
			return err
		})
		if err != nil {
			return err
		}
		version := fileVersion{f.tailSum, st.ModTime().UnixNano()}
		if intact[version] = true; v.intact[version] {
			seen = append(seen, f)
		} else if !v.ReadBack.take(version) {
			unseen = append(unseen, f)
		}
	}
	for _, err := range recheck(ctx, r.dir, seen, r.manifest.Epoch) {
		if errors.Is(err, unix.EIO) { // the next epoch would look elsewhere, and share the file again
			err = fmt.Errorf("%w: %w", ErrCorrupt, err)
		}
		return fmt.Errorf("image %s: %w", r.dir.Name(), err)
	}
	r.ReadOnce()
	defer r.ReadAgain()
	if err := r.verifyFiles(ctx, unseen, workers); err != nil {
		return err
	}
	for _, f := range unseen {
		// A hint: the job has better use for the memory.
		_ = f.with(func(file *os.File) error { return unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED) })
	}
	v.intact = intact
	return nil
}
