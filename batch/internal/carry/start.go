package carry

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/workspace"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// keepStart is Around.Covered: the next run can roll the files back, if this one stores no checkpoint.
func (c *starter) keepStart(ctx context.Context, policy job.FilePolicy, files journal.Config) error {
	c.step.Record.Policy, c.step.Record.Files = policy, files
	if len(files.Dirs) > 0 {
		_ = journal.KeepStart(ctx, files) //nolint:errcheck // the first checkpoint, or the next run, reports a missing journal
	}
	places, _, _ := journal.Existing(files) // likewise
	for _, dir := range places {
		host.GitIgnore(dir)
	}
	c.streams.Declare(0)
	defer c.evidence().sign(places) // once the record is saved
	return errors.Join(c.leftovers.PassTo(files), c.guard.LogWrites(ctx, files), c.step.Save())
}

// rollBackToStart undoes what a run without a checkpoint has done to the files, if there was one.
func (c *starter) rollBackToStart(ctx context.Context) error {
	r := &c.step.Record
	if policy := r.FilePolicy(); policy != job.FilesUndo {
		c.report([]job.Note{job.Unjournaled(policy, 0)})
		return c.step.Save()
	}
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
	_ = journal.MarkUnattended(r.Files, 0, false) // else the rollback does not look for the locks of others
	notes, err := undo.ToStart(ctx, undo.WithScope(r.Files, c.Scope), c.OnConflict)
	if err != nil {
		return fmt.Errorf("roll back the files of the last run: %w", err)
	}
	c.tell("run %d, on %s: no checkpoint yet, starting again", len(r.Runs)+1, host.Name())
	c.report(notes)
	c.leftovers = journal.FindLeftovers(r.Files)
	_ = r.RemoveJournals() //nolint:errcheck // cover tries again, and tells
	return c.step.Save()
}

// startNew starts the program from the beginning; with afresh, on the files as they are.
func (c *starter) startNew(ctx context.Context, afresh bool) error {
	if afresh {
		clear(c.step.Record.ReaderLogs) // they keep the earlier output, which does not come again
	}
	if err := c.openStreams(ctx, nil, true); err != nil {
		return err
	}
	if err := c.rollBackOutput(nil, afresh); err != nil {
		return err
	}
	if afresh {
		c.Say(fmt.Sprintf("starting afresh, as %v", c.conflict)) // after the log was truncated
	} else if err := c.rollBackToStart(ctx); err != nil {
		c.streams.Drop()
		return err
	}
	err := c.checkStart(ctx, afresh)
	if err != nil {
		c.streams.Drop()
		return err
	}
	clear(c.step.Record.Marks) // none has an image
	if c.Cluster {
		c.space.WarnOfLocalDir()
		err = host.Empty(c.images.Path()) // it is bound to an earlier job, which left no complete image
	} else {
		if err = c.space.MakeTemp(); err == nil {
			err = errors.Join(c.applyView(), c.packStart())
		}
	}
	if err == nil {
		policy := cmp.Or(c.Policy, job.FilesUndo)
		c.step.Record.Policy = "" // until keepStart
		c.space.Cover(policy)
		c.exemptOutput(nil)
		c.configureSteps(ctx)
		around := c.around(ctx)
		around.Policy, around.Covered, around.PIDs, around.Preflight = policy, c.keepStart, choosePIDs(&c.step.Record, c.Program.Env, c.Afresh), c.Preflight
		c.program, err = c.Engine.Start(ctx, c.Launch.Of(c.Program, c.step.Number), around)
	}
	if err != nil {
		c.streams.Drop()
		worthARun := c.Script != nil && (len(c.step.Record.Runs) > 0 || errors.Is(err, ErrLost))
		if further, perr := c.step.Progress(); c.Cluster && (further || worthARun) && perr == nil || errors.Is(err, image.ErrMismatch) {
			return c.elsewhere(ctx, errors.Join(err, c.step.Record.RemoveJournals())) // a node may have died meanwhile
		}
		return errors.Join(err, c.step.Forget(ctx))
	}
	return nil
}
