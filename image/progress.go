package image

import (
	"context"

	"github.com/lampause/lampause/internal/base/meter"
)

// Meter reports what is given to PageWriter.Write as the progress of the operation of ctx. Call it before the
// first Process or Object.
func (w *Writer) Meter(ctx context.Context) { w.task = meter.From(ctx) }

// MissingBytes returns the size of the files that have not arrived. Before the manifest it is an estimate.
func (r *Receiver) MissingBytes() (sum int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.manifest == nil {
		return r.want.NewBytes
	}
	for name, f := range r.files {
		if !r.got[name] {
			sum += f.Size
		}
	}
	return sum
}

// MemoryBytes returns how much memory of processes and objects the image holds, without pages of zeroes.
func (r *Reader) MemoryBytes() (sum int64) {
	for _, p := range r.parts {
		if kind := p.files[0].part.kind; kind == kindProcess || kind == kindObject {
			data, _ := p.Pages()
			sum += int64(data) * pageSize //nolint:gosec // bounded by the sizes of the files
		}
	}
	return sum
}

// beginVerify begins the task of a pass over the given files.
func beginVerify(ctx context.Context, files []*pageFile) (context.Context, *meter.Task) {
	var sum int64
	for _, f := range files {
		sum += int64(f.tail.ownPages) * pageSize //nolint:gosec // as above
	}
	return meter.Begin(ctx, meter.Verify, sum)
}
