package image

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/lampause/lampause/job"
)

// SetAside renames the damaged image of a pod, so that Receive can fetch an intact one. The damaged image stays
// for inspection until the next one is set aside or the epoch is removed. A missing image is no error.
//
// Expected errors: those of the file system.
func (d *JobDir) SetAside(epoch job.Epoch, pod job.PodIndex) error {
	parent, err := openDirBeneath(d.dir, epochName(epoch))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("job %d epoch %d pod %d: set aside: %w", d.id, epoch, pod, err)
	}
	defer func() { _ = parent.Close() }()
	name := podName(int(pod))
	aside := damagedName(name)
	if err := removeTree(parent, aside, 0, d.step); err != nil {
		return fmt.Errorf("job %d epoch %d pod %d: set aside: %w", d.id, epoch, pod, err)
	}
	if err := renameBeneath(parent, name, aside, d.step); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("job %d epoch %d pod %d: set aside: %w", d.id, epoch, pod, err)
	}
	return nil
}

// damagedName is where the damaged image of a pod directory goes.
func damagedName(pod string) string { return "." + pod + ".damaged" }

// InPlace checks that the image which r reads has not been set aside since Open.
//
// Expected errors: ErrCorrupt when another has taken its place; those of the file system.
func (d *JobDir) InPlace(r *Reader) error {
	id := r.manifest.Identity
	dir, err := openDirBeneath(d.dir, epochName(id.Epoch)+"/"+podName(int(id.Pod)))
	if err != nil {
		return fmt.Errorf("job %d epoch %d pod %d: %w", d.id, id.Epoch, id.Pod, err)
	}
	defer func() { _ = dir.Close() }() // read only
	now, err1 := dir.Stat()
	then, err2 := r.dir.Stat()
	if err := errors.Join(err1, err2); err != nil || os.SameFile(now, then) {
		return err
	}
	return fmt.Errorf("job %d epoch %d pod %d: %w: it was set aside", d.id, id.Epoch, id.Pod, ErrCorrupt)
}
