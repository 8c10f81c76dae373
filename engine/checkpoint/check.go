package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/pause"
)

// Checker applies to each new image of a pod, before it is committed, the checks of a restart that do not
// depend on the target node. The zero value is ready.
type Checker struct {
	mu    sync.Mutex
	pages image.Verifier
	cause string // why the previous image was refused

	// ReadBack belongs into the image.Options of images that are not Urgent.
	ReadBack image.ReadBack
}

// Candidate is an image that is written and not yet committed.
type Candidate struct {
	Writer *pause.Pod
	Images *image.JobDir
	Epoch  job.Epoch
	Pod    job.PodIndex
	// Urgent leaves out the reading of the new pages, for a checkpoint that races the end of its batch job.
	Urgent bool
	// Accept runs the caller's own checks of a restart.
	Accept func(*image.Reader) error
}

// Check refuses an image that could not be restored. The refusal counts as transient unless the previous
// image had the same fault, because the program has run on and may have caused it after the epoch.
//
// Expected errors: *pause.Refusal; ctx's.
func (c *Checker) Check(ctx context.Context, img Candidate) error {
	c.mu.Lock() // not held meanwhile: a read that hangs must not block the next checkpoint
	pages, previous := c.pages, c.cause
	c.mu.Unlock()
	pages.ReadBack = &c.ReadBack
	err := img.check(ctx, &pages)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch c.pages, c.cause = pages, ""; {
	case err == nil:
		return nil
	case image.IsDamage(err):
		c.cause = image.ErrCorrupt.Error()
		img.Writer.DistrustImage()
	case errors.Is(err, image.ErrMismatch): // these texts may name the epoch
		c.cause = image.ErrMismatch.Error()
	default:
		c.cause = err.Error()
	}
	return &pause.Refusal{Retry: c.cause != previous, Obstacles: []string{fmt.Sprintf("the checkpoint could not be restored: %v", err)}}
}

func (c Candidate) check(ctx context.Context, pages *image.Verifier) error {
	r, err := c.Images.Open(c.Epoch, c.Pod)
	if err != nil {
		return err
	}
	err = errors.Join(migrate.Check(r.Manifest()), c.Accept(r))
	if err == nil && c.Urgent {
		err = pages.VerifyShared(ctx, r, image.Workers())
	} else if err == nil {
		err = pages.Verify(ctx, r, image.Workers())
	}
	return errors.Join(err, r.Close())
}
