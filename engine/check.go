package engine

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

// checker applies to each new image of a pod, before it is committed, the checks of a restart that do not
// depend on the target node. The zero value is ready.
type checker struct {
	mu    sync.Mutex
	pages image.Verifier
	cause string // why the previous image was refused

	readBack image.ReadBack // of images that are not urgent
}

// candidate is an image that is written and not yet committed.
type candidate struct {
	*Image
	writer *pause.Pod
	epoch  job.Epoch
	pod    job.PodIndex
}

// check refuses an image that could not be restored. The refusal counts as transient unless the previous
// image had the same fault, because the program has run on and may have caused it after the epoch.
//
// Expected errors: *pause.Refusal; ctx's.
func (c *checker) check(ctx context.Context, img candidate) error {
	c.mu.Lock() // not held meanwhile: a read that hangs must not block the next checkpoint
	pages, previous := c.pages, c.cause
	c.mu.Unlock()
	pages.ReadBack = &c.readBack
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
		img.writer.DistrustImage()
	case errors.Is(err, image.ErrMismatch): // these texts may name the epoch
		c.cause = image.ErrMismatch.Error()
	default:
		c.cause = err.Error()
	}
	return &pause.Refusal{Retry: c.cause != previous, Obstacles: []string{fmt.Sprintf("the checkpoint could not be restored: %v", err)}}
}

func (c candidate) check(ctx context.Context, pages *image.Verifier) error {
	r, err := c.Dir.Open(c.epoch, c.pod)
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
