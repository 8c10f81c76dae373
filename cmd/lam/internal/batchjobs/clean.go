package batchjobs

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
	"github.com/lampause/lampause/cmd/lam/internal/script"
)

// busy returns an error unless the job is known to be out of the queue, or the user says that it has ended.
func (j *Job) busy(ended bool) error {
	switch {
	case j.State == Queued || j.State == Running:
		return fmt.Errorf("job %s is %s", j.Current(), strings.ToLower(string(j.State)))
	case j.unread != nil:
		return j.unread
	case j.over || ended:
		return nil
	case j.unasked != nil:
		return fmt.Errorf("it is unknown whether job %s has ended: %w", j.Current(), j.unasked)
	}
	return fmt.Errorf("it is unknown whether job %s has ended; if it has, name it and add --ended", j.Current())
}

// Removable returns the reason why Left has to stay, or nil. ended is the user's word on a job that no batch
// system answers for.
func (j *Job) Removable(ended bool) error {
	if err := j.busy(ended); err != nil {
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

// Remove removes what a Removable job has left.
func (j *Job) Remove(ctx context.Context) error {
	if j.ledger.Dir == "" {
		return (&ledger.Record{Left: j.journals}).RemoveJournals()
	}
	return j.ledger.Remove(ctx)
}
