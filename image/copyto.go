package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
)

// CopyOptions controls how an image is copied.
type CopyOptions struct {
	Options       // Modest, Last and Memory are used
	Epoch   int64 // bytes of all images that are copied at the same time
}

// Copy copies the image of pod at epoch, which want describes, to another directory of images,
// such as one on shared storage. Files that images of other epochs already have there are linked, as by a Receiver with
// Recheck. It returns how many bytes were copied. The epoch may be removed here meanwhile, unless it has more
// files than can stay open.
//
// Expected errors: fs.ErrNotExist, ErrIncomplete, ErrCorrupt, also when another image of that pod and epoch
// is there; those of the file systems.
func (d *JobDir) Copy(ctx context.Context, to *JobDir, epoch job.Epoch, pod job.PodIndex, want job.Written, o CopyOptions) (copied int64, err error) {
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
	most := 2 * openMost()
	for name := range list {
		if here.omits(name) || len(files) == most {
			continue
		}
		if files[name], err = d.OpenFile(epoch, pod, name); err != nil {
			delete(files, name)
			return 0, fmt.Errorf("copy image: %w", err)
		}
	}
	with := func(name string, use func(io.Reader) error) error {
		switch {
		case files[name] != nil:
			return use(files[name])
		case here.omits(name):
			return ErrIncomplete
		}
		f, err := d.OpenFile(epoch, pod, name)
		if err != nil {
			return err
		}
		return errors.Join(use(f), f.Close())
	}
	r, err := to.Receive(epoch, pod, want)
	if errors.Is(err, ErrExists) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("copy image: %w", err)
	}
	r.opts, r.epochBytes, r.rechecks = o.Options, o.Epoch, true
	if copied, err = r.copyAll(ctx, with); err == nil {
		_, err = r.Commit()
	}
	if errors.Is(err, ErrCorrupt) {
		_ = d.Suspect(epoch, pod) // the epoch may be gone
	}
	if err != nil {
		return copied, errors.Join(err, r.Abort())
	}
	return copied, nil
}

// copyAll takes what is missing from the files that with opens.
func (r *Receiver) copyAll(ctx context.Context, with func(name string, use func(io.Reader) error) error) (copied int64, err error) {
	_, task := meter.Begin(ctx, meter.Store, r.MissingBytes())
	defer task.End(&err)
	// The manifest comes first; after it, files that are already there no longer count as missing.
	for left := r.Missing(); len(left) > 0 && err == nil; left = r.Missing() {
		task.Left(r.MissingBytes())
		// The copies of helpers come last. Pod 0 begins with them, so that the other pods find them there.
		name := left[0]
		if last := left[len(left)-1]; r.id.Pod == 0 && name != ManifestName && isHelperFile(last) {
			name = last
		}
		if r.id.Pod != 0 && isHelperFile(name) {
			r.job.awaitHelper(ctx, r.id.Epoch, name, r.files[name].Size)
		}
		if r.shareHelper(ctx, r.manifest, name) {
			continue
		}
		err = with(name, func(src io.Reader) error { return r.File(ctx, name, task.Reader(src)) })
		if IsDamage(err) && r.manifest.dispensable(name) {
			err = r.omit(name)
		} else if err == nil {
			copied += r.files[name].Size
		}
	}
	return copied, err
}

// Lacking returns the least that Copy would write: the files that the newest committed epoch there does not have,
// without the copies of helpers.
//
// Expected errors: those of Summary and of Epochs.
func (d *JobDir) Lacking(to *JobDir, epoch job.Epoch, pod job.PodIndex) (bytes int64, err error) {
	here, err := d.Summary(epoch, pod)
	if err != nil {
		return 0, err
	}
	defer func() { _ = here.Close() }() // read only
	all, err := to.Epochs()
	newest := "."
	for _, e := range all {
		if e.Committed {
			newest = epochName(e.Epoch) + "/" + podName(int(pod))
		}
	}
	for name, f := range here.Written().Files {
		var st unix.Stat_t
		if !isHelperFile(name) && (name == ManifestName || unix.Fstatat(int(to.dir.Fd()), newest+"/"+name, &st, unix.AT_SYMLINK_NOFOLLOW) != nil) {
			bytes += f.Size
		}
	}
	return bytes, err
}
