package image

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/lampause/lampause/internal/meter"
	"github.com/lampause/lampause/job"
)

// CopyTo copies the image of pod at epoch, which want describes, to another directory of images,
// such as one on shared storage. Files that images of other epochs already have there are linked.
// It returns how many bytes were copied. The epoch may be removed here meanwhile.
//
// Expected errors: fs.ErrNotExist, ErrIncomplete, ErrCorrupt, also when another image of that pod and epoch
// is there; those of the file systems.
func (d *JobDir) CopyTo(ctx context.Context, to *JobDir, epoch job.Epoch, pod job.PodIndex, want job.Written) (copied int64, err error) {
	here, err := d.Summary(epoch, pod)
	if err != nil {
		return 0, fmt.Errorf("copy image: %w", err)
	}
	list := here.Written().Files
	_ = here.Close() // read only
	files := make(map[string]*os.File, len(list))
	defer func() {
		for _, f := range files {
			_ = f.Close() // read only
		}
	}()
	for name := range list {
		if files[name], err = d.OpenFile(epoch, pod, name); err != nil {
			delete(files, name)
			return 0, fmt.Errorf("copy image: %w", err)
		}
	}
	r, err := to.Receive(epoch, pod, want)
	if errors.Is(err, ErrExists) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("copy image: %w", err)
	}
	_, task := meter.Begin(ctx, meter.Store, r.MissingBytes())
	defer task.End(&err)
	// The manifest comes first; after it, files that are already there no longer count as missing.
	for left := r.Missing(); len(left) > 0; left = r.Missing() {
		task.Left(r.MissingBytes())
		// The copies of helpers come last. Pod 0 begins with them, so that the other pods find them there.
		name := left[0]
		if last := left[len(left)-1]; pod == 0 && name != ManifestName && isHelperFile(last) {
			name = last
		}
		if pod != 0 && isHelperFile(name) {
			to.awaitHelper(ctx, epoch, name, list[name].Size)
		}
		if r.shareHelper(ctx, r.manifest, name) {
			continue
		}
		if err := r.File(ctx, name, task.Reader(files[name])); err != nil {
			return copied, errors.Join(err, r.Abort())
		}
		copied += list[name].Size
	}
	if _, err := r.Commit(); err != nil {
		return copied, errors.Join(err, r.Abort())
	}
	return copied, nil
}
