package podengine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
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

// writeInMemory keeps the image of a move in memory, after the disk has failed with err, which is a reason to leave the
// node. The new node fetches it from the supervisor.
func (e *Engine) writeInMemory(ctx context.Context, epoch job.Epoch, img engine.Image, err error) (*engine.Written, error) {
	init, mounts := e.cfg.Processes.(interface {
		Tmpfs(ctx context.Context) (*os.File, error)
	})
	if !mounts {
		return nil, err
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
	img.Dir, img.Options.Direct = dir, false
	w, failed := e.session.Write(ctx, img)
	if failed != nil {
		return nil, errors.Join(err, failed)
	}
	w.Dir = podapi.DirInMemory
	return w, nil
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
