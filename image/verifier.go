package image

import (
	"context"

	"golang.org/x/sys/unix"
)

// Verifier is Reader.Verify for the successive epochs of one pod. It reads a page file that
// epochs share only once, unless the file is modified. The zero value is ready; it is not safe for concurrent use.
type Verifier struct {
	intact map[fileVersion]bool
}

type fileVersion struct {
	tail    uint64
	written int64
}

// Verify checks the page files of r that the last successful call has not seen.
//
// Expected errors: those of Reader.Verify.
func (v *Verifier) Verify(ctx context.Context, r *Reader, workers int) error {
	intact := map[fileVersion]bool{}
	var unseen []*pageFile
	for _, f := range r.files() {
		st, err := f.f.Stat()
		if err != nil {
			return err
		}
		version := fileVersion{f.tailSum, st.ModTime().UnixNano()}
		if intact[version] = true; !v.intact[version] {
			unseen = append(unseen, f)
		}
	}
	r.ReadOnce()
	defer r.ReadAgain()
	if err := r.verifyFiles(ctx, unseen, workers); err != nil {
		return err
	}
	for _, f := range unseen {
		_ = unix.Fadvise(int(f.f.Fd()), 0, 0, unix.FADV_DONTNEED) // a hint: the job has better use for the memory
	}
	v.intact = intact
	return nil
}
