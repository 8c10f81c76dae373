package carry

import (
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/process/helper"
)

// resumable reports whether the program resumes from the epoch, before any file or output is touched. If
// others have changed its files and the user wants to start afresh then, it discards the checkpoints.
//
// Expected errors: job.ErrConflict; Refusal; those of the file system.
func (c *resumer) resumable(ctx context.Context) (bool, error) {
	r := &c.step.Record
	r.Files = undo.WithScope(r.Files, c.Scope)
	c.exemptOutput(new(r.Marks[c.epoch]))
	if err := c.checkRemoved(c.epoch); err != nil && c.Afresh {
		c.conflict, r.Findings = err, nil
		return false, c.step.Keep(0)
	} else if err != nil && c.OnConflict != job.ConflictKeep {
		return false, c.notRestarted(err)
	}
	if r.Marks[c.epoch].Temp && r.Temp != "" {
		err := c.space.PlaceTemp()
		if err == nil {
			err = c.space.ReplaceMissing()
		}
		if err != nil {
			return false, fmt.Errorf("a place for temporary files: %w", err)
		}
	}
	_ = journal.MarkUnattended(r.Files, c.epoch, r.Exact(c.epoch)) // else the restart refuses more
	inputs, err := c.inputConflicts(ctx)
	if errors.As(err, new(*helper.MissingError)) {
		return false, c.notRestarted(ledger.Refusal{Err: err})
	}
	if errors.Is(err, image.ErrMismatch) {
		return false, c.elsewhere(ctx, c.notRestarted(err))
	}
	err = undo.Check(r.Files, c.epoch, c.OnConflict, append(inputs, c.guard.Conflicts()...)...)
	switch {
	case !errors.Is(err, job.ErrConflict):
		return true, nil // the rollback checks again, and reports a journal that cannot be read
	case !c.Afresh:
		return false, c.notRestarted(err)
	}
	c.conflict, r.Findings = err, nil
	return false, c.step.Keep(0)
}

// notRestarted says which checkpoint an error is about. No requeue follows a conflict, so that error also
// says how another job finds the checkpoint.
func (c *resumer) notRestarted(err error) error {
	hint := ""
	if errors.Is(err, job.ErrConflict) || errors.As(err, &ledger.Refusal{}) {
		hint = c.resumeHint()
	}
	return fmt.Errorf("restart from checkpoint %d in %s%s: %w", c.epoch, c.step.Dir, hint, err)
}
