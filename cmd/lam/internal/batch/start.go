package batch

import (
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/cmd/lam/internal/batch/host"
	"github.com/lampause/lampause/cmd/lam/internal/batch/workspace"
	"github.com/lampause/lampause/internal/engine/undo"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// keepStart is Around.Covered: the next run can roll the files back, if this one stores no checkpoint.
func (c *carrier) keepStart(ctx context.Context, files journal.Config) error {
	c.step.Record.Files = files
	if len(files.Dirs) > 0 {
		_ = journal.KeepStart(ctx, files) //nolint:errcheck // the first checkpoint, or the next run, reports a missing journal
	}
	return errors.Join(c.guard.LogWrites(files), c.step.Save())
}

// rollBackToStart undoes what a run without a checkpoint has done to the files, if there was one.
func (c *carrier) rollBackToStart(ctx context.Context) error {
	r := &c.step.Record
	if len(r.Files.Dirs) == 0 {
		if len(r.Runs) == 0 {
			return nil
		}
		// Release 88cbb015 covered no shared directory.
		if _, why := workspace.Cover(c.Program.Dir); why != "" || job.SharedDir(c.Program.Dir, host.HomeDir()) != "" {
			c.report([]job.Note{undo.StartedOn(c.Program.Dir)})
		}
		return nil
	}
	notes, err := undo.ToStart(ctx, undo.WithScope(r.Files, c.Scope), c.OnConflict)
	if err != nil {
		return fmt.Errorf("roll back the files of the last run: %w", err)
	}
	c.tell("run %d, on %s: no checkpoint yet, starting again", len(r.Runs)+1, host.Name())
	c.report(notes)
	_ = r.RemoveJournals() //nolint:errcheck // cover tries again, and tells
	return c.step.Save()
}
