package image

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// Verifier is Reader.Verify for the successive epochs of one pod, each just written. It reads a page file that
// epochs share only once, unless the file is modified. The zero value is ready; it is not safe for concurrent use.
//
// Of the epoch's own files it reads a sample. Their checksums were computed a moment ago from the bytes that were
// written, so all that reading can find is storage that does not work, and reading everything would keep the
// disk busy for half as long again.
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
	var own, earlier []*pageFile
	for _, f := range r.files() {
		st, err := f.f.Stat()
		if err != nil {
			return err
		}
		version := fileVersion{f.tailSum, st.ModTime().UnixNano()}
		switch intact[version] = true; {
		case v.intact[version]:
		case f.part.Epoch == r.manifest.Epoch:
			own = append(own, f)
		default:
			earlier = append(earlier, f)
		}
	}
	for _, f := range own {
		if err := f.verifySample(ctx, workers); err != nil {
			return fmt.Errorf("image %s: %w", r.dir.Name(), err)
		}
	}
	if err := r.verifyFiles(ctx, earlier, workers); err != nil {
		return err
	}
	for _, f := range slices.Concat(own, earlier) {
		_ = unix.Fadvise(int(f.f.Fd()), 0, 0, unix.FADV_DONTNEED) // a hint: the job has better use for the memory
	}
	v.intact = intact
	return nil
}

// sampleBytes is the size of a sample of a file, and of the largest file that is read whole.
const sampleBytes = 8 << 20

// verifySample is verify for runs that are spread evenly over the file, the last one among them.
func (p *pageFile) verifySample(ctx context.Context, workers int) error {
	_, runs, err := p.index()
	if err != nil {
		return err
	}
	runs = slices.DeleteFunc(runs, func(r Run) bool { return r.Zero || r.seg != 0 })
	stride := max(1, int((p.tail.indexOff-headerSize+sampleBytes-1)/sampleBytes))
	if stride > 1 {
		_ = unix.Fadvise(int(p.f.Fd()), 0, 0, unix.FADV_RANDOM) // a hint: nothing is to be read ahead
	}
	var sample []Run
	for i := (len(runs) - 1) % stride; i >= 0 && i < len(runs); i += stride {
		sample = append(sample, runs[i])
	}
	return eachRun(ctx, workers, sample, func(r *Run, buf []byte) error { return p.readRun(r, buf[:r.Len()]) })
}
