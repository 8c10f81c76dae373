package solo

import (
	"context"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/scratch"
)

// trackScratch returns the tracker of a batch program's node-local files.
func trackScratch(files *undo.Driver, a *carry.Around) *scratch.Tracker {
	t := &scratch.Tracker{Scope: a.Scratch, Owner: a.Step, Exempt: a.Files.Exempt, Journal: files}
	for _, d := range a.Moved {
		t.Staged = append(t.Staged, d.Old)
	}
	return t
}

// UnsavedScratch implements carry.Scratcher.
func (c *carried) UnsavedScratch(ctx context.Context) (int64, error) {
	return c.scratch.Unsaved(ctx, c.files.Root)
}

// CreatedScratch implements carry.Scratcher.
func (c *carried) CreatedScratch(ctx context.Context) ([]string, error) {
	return c.files.CreatedScratch(ctx)
}

// vacate cleans up the node after the last checkpoint. What it cannot remove stays, as after any killed job.
func (c *carried) vacate(images *image.JobDir) {
	if img, err := images.Summary(c.newest, 0); err == nil {
		c.scratch.Vacate(img.Manifest())
		_ = img.Close() // read only
	}
}
