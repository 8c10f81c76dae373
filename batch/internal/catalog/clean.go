package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/system/known"
)

// busy returns an error unless the job is known to be out of the queue, or the user says that it has ended.
func (j *Job) busy(ended bool) error {
	switch {
	case j.runs:
		return ledger.AliveError{Number: j.Current(), Running: true}
	case j.alive != nil:
		return *j.alive
	case j.unread != nil:
		return j.unread
	case j.over || ended:
		return nil
	}
	return fmt.Errorf("it is unknown whether job %s has ended: %w", j.Current(), j.unasked)
}

// Removable returns the reason why Left has to stay, or nil. ended is the user's word on a job that no batch
// system answers for.
func (j *Job) Removable(ended bool) error {
	if err := j.busy(ended); err != nil && errors.Is(err, j.unasked) {
		return fmt.Errorf("%w; if it has, name it and add --ended", err)
	} else if err != nil {
		return err
	}
	if j.ledger.Dir == "" {
		if !ended && (script.Inside(os.Getenv) || gone(filepath.Dir(filepath.Dir(j.Dir)))) {
			return fmt.Errorf("its checkpoints in %s may only be out of sight here; if they are gone, name the job and add --ended", j.Dir)
		}
		return ledger.JournalsRemovable(j.journals)
	}
	return cmp.Or(format.CheckFile(filepath.Join(j.Dir, requestName)), j.ledger.Removable())
}

// Remove removes what a Removable job has left. It asks the batch system again, as the survey may be out of date.
func (j *Job) Remove(ctx context.Context, ended bool) error {
	q := known.NewClient(j.getenv)
	if j.ledger.Dir != "" {
		return j.owners.Remove(ctx, q, ended)
	}
	if _, err := j.owners.CheckEnded(ctx, q); err != nil && (!ended || errors.As(err, &ledger.AliveError{})) {
		return err
	}
	return (&ledger.Record{Left: j.journals}).RemoveJournals()
}
