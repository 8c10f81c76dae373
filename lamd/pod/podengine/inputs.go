package podengine

import (
	"context"
	"errors"

	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// CheckInputs refuses a restart from an epoch if others have changed the files that its ranks read. It looks at
// the file tree of process init, and changes nothing.
//
// Expected errors: *job.ConflictError; those of undo.Inputs.Conflicts and of opening the image.
func (e *Engine) CheckInputs(ctx context.Context, epoch job.Epoch, on job.OnConflict, init int) error {
	img, err := e.images.Summary(epoch, e.cfg.Pod.Placement.Pod)
	if err != nil {
		return err
	}
	spec := &e.cfg.Pod.Spec
	in := undo.Inputs{Files: undo.FilesOf(spec), Epoch: epoch, Policy: job.FilePolicy(spec.Files), OnConflict: on, Root: procfs.Root(init), OldPrograms: spec.OldPrograms}
	found, err := in.Conflicts(ctx, img.Manifest())
	if len(found) > 0 {
		err = &job.ConflictError{Conflicts: found}
	}
	return errors.Join(err, img.Close())
}
