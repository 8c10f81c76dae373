package engine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
)

// memoryImages is a tmpfs without a mount point, which holds the hollow image of one epoch.
type memoryImages struct {
	epoch job.Epoch
	root  *os.File // the path of dir leads through it
	dir   *image.JobDir
}

func (m *memoryImages) close() error {
	if m == nil {
		return nil
	}
	return errors.Join(m.dir.Close(), m.root.Close())
}

// writeHollow writes the image of a move. If the disk is full or fails, which is a reason to leave the node, the image
// stays in memory, and the new node fetches it from the supervisor.
func (e *Engine) writeHollow(ctx context.Context, epoch job.Epoch, disk *image.JobDir, o image.Options, x pause.Extra) (*job.Written, error) {
	w, err := e.pod.WriteStill(ctx, epoch, disk, o, x)
	init, mounts := e.cfg.Processes.(interface {
		Tmpfs(ctx context.Context) (*os.File, error)
	})
	if _, ofDisk := errors.AsType[*image.DiskError](disk.Explain(err)); !ofDisk || !mounts {
		return w, err
	}
	root, failed := init.Tmpfs(ctx)
	if failed != nil {
		return nil, errors.Join(err, failed)
	}
	dir, failed := image.OpenJob(procfs.OwnFD(int(root.Fd())), e.cfg.Pod.Job)
	if failed != nil {
		return nil, errors.Join(err, failed, root.Close())
	}
	if err := e.memory.Swap(&memoryImages{epoch, root, dir}).close(); err != nil {
		return nil, err
	}
	o.Direct = false
	if w, failed = e.pod.WriteStill(ctx, epoch, dir, o, x); failed != nil {
		return nil, errors.Join(err, failed)
	}
	w.Dir = podapi.DirInMemory
	return w, nil
}

// imagesOf returns the directory to which the image of an epoch was written.
func (e *Engine) imagesOf(epoch job.Epoch) *image.JobDir {
	if m := e.memory.Load(); m != nil && m.epoch == epoch {
		return m.dir
	}
	return e.images
}

// OpenInMemory opens a file of an image that is in memory. It may be called at any time.
//
// Expected errors: fs.ErrNotExist.
func (e *Engine) OpenInMemory(epoch job.Epoch, name string) (*os.File, error) {
	m := e.memory.Load()
	if m == nil {
		return nil, fmt.Errorf("image of epoch %d: %w", epoch, fs.ErrNotExist)
	}
	return m.dir.OpenFile(epoch, e.cfg.Pod.Placement.Pod, name)
}
