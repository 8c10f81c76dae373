package image

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// Link is Copy by hard links, for a directory on the same file system. It takes no room and reads no pages but those of helpers,
// so damage is in both images, and is found by the check before their use.
//
// Expected errors: as Copy; those of link(2), where Copy may succeed. Nothing is left then.
func (d *JobDir) Link(ctx context.Context, to *JobDir, epoch job.Epoch, pod job.PodIndex, want job.Written) error {
	here, err := d.Summary(epoch, pod)
	if err != nil {
		return fmt.Errorf("link image: %w", err)
	}
	defer func() { _ = here.Close() }() // read only
	r, err := to.Receive(epoch, pod, want)
	if errors.Is(err, ErrExists) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("link image: %w", err)
	}
	if err = r.linkAll(ctx, here); err == nil {
		_, err = r.Commit()
	}
	if err != nil {
		return fmt.Errorf("link image: %w", errors.Join(err, r.Abort()))
	}
	return nil
}

// linkAll links the files of an image. Commit finds out whether it is the one that was announced.
func (r *Receiver) linkAll(ctx context.Context, from *Summary) error {
	r.manifest, r.files = from.manifest, from.Written().Files
	maps.DeleteFunc(r.files, func(name string, _ job.File) bool { return from.omits(name) })
	for name := range r.files {
		if err := r.link(ctx, from.dir, name); err != nil {
			return err
		}
	}
	return nil
}

// link links one file. Of a helper's copies, which each node has written for itself, the job keeps one.
func (r *Receiver) link(ctx context.Context, from *os.File, name string) error {
	if err := r.step.before("link " + name); err != nil {
		return err
	}
	if isHelperFile(name) {
		_ = helperPool{r.parent}.offer(from, name, name) // it may have one
		if r.shareHelper(ctx, r.manifest, name) {
			return nil
		}
	}
	if err := unix.Linkat(int(from.Fd()), name, int(r.dir.Fd()), name, 0); err != nil {
		return &os.LinkError{Op: "link", Old: from.Name() + "/" + name, New: r.dir.Name(), Err: err}
	}
	r.got[name] = true
	return nil
}
