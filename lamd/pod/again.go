package pod

import (
	"context"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/internal/startfiles"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/files"
	"github.com/lampause/lampause/lamd/pod/record"
)

// restoreStart is the restore of a job that had no checkpoint, and so has no copy of its code and inputs. The
// first pod checks them, now that the job's own changes are rolled back.
//
// Expected errors: *job.ConflictError.
func (s *supervisor) restoreStart(ctx context.Context, inc job.Incarnation) (r podapi.PhaseReply, err error) {
	if spec := &s.spec.Spec; s.spec.Placement.Pod == 0 {
		var changed []job.Conflict
		if changed, r.Notes = startfiles.Compare(ctx, spec.StartFiles, spec.FilesDirs, spec.FilesExempt); len(changed) > 0 {
			return r, &job.ConflictError{Conflicts: changed}
		}
	}
	return r, s.stdio.StartAgain(inc)
}

// startAgain is the release of a job that had no checkpoint: its ranks start from the beginning.
func (s *supervisor) startAgain(ctx context.Context) error {
	if err := s.files.GoOn(files.ByRecovery); err != nil {
		return err
	}
	if s.spec.EmptyInput && s.stdio.TakesInput() { // mpirun may be gone
		if _, err := s.stdio.Take(ctx, 0, strings.NewReader(""), true); err != nil {
			return err
		}
	}
	return s.procs.StartRanks(ctx, s.tellStarted)
}

// inputMax is how long ranks that have started again run without the input that they had before.
const inputMax = time.Minute

// watchInput tells the leader if that input does not come again: the ranks would wait for ever.
func (s *supervisor) watchInput(ctx context.Context) error {
	for waited := time.Duration(0); s.spec.NeedsInput && s.stdio.TakesInput() && s.stdio.InputOffset() == 0; {
		if waited >= inputMax {
			s.events.Add(podapi.Event{Kind: record.NoInput, Text: "it had to start again after a loss, and the mpirun that had its standard input is gone; run it again"})
			break
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
		if len(s.procs.Running()) > 0 && s.held() == nil {
			waited += time.Second
		}
	}
	return nil
}
