package pod

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/lampause/lampause/engine/startfiles"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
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
	if s.spec.Spec.StartDir != nil {
		_, err := s.procs.Files(ctx, witness.Order{Op: witness.Watch, Watched: s.compareDir(ctx)})
		if err != nil && !errors.Is(err, witness.ErrNone) {
			return r, err
		}
	}
	return r, s.stdio.StartAgain(inc)
}

// compareDir returns the changed files in the working directory of a job that starts again. Until the rollback
// they include the job's own.
func (s *supervisor) compareDir(ctx context.Context) (changed []string) {
	spec := &s.spec.Spec
	switch {
	case spec.StartDir == nil, s.spec.Restore && !s.spec.StartsAgain:
		return nil
	case s.spec.Restore:
		changed = startfiles.Changed(ctx, spec.StartDir, spec.FilesDirs, spec.FilesExempt)
	default: // ranks of other pods may be writing already
		changed = spec.StartDir.Changed
	}
	s.changed.Store(&changed)
	return changed
}

// compareAtLaunch is compareDir before the locks of a lost node have expired. restoreStart compares again.
func (s *supervisor) compareAtLaunch(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, startfiles.SurveyTime)
	defer cancel()
	return s.compareDir(ctx)
}

// changedReads names the files of compareDir that the ranks have read. The leader gets that with their exits or with a
// recovery, and images keep it until then.
func (s *supervisor) changedReads(ctx context.Context) []job.Note {
	if changed := s.changed.Load(); changed != nil {
		return undo.ChangedReads(ctx, s.procs.Files, *changed)
	}
	if x := s.kept.Load(); x != nil {
		return x.Findings
	}
	return nil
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
	s.mpi.Resume() // see Renamed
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
		if !wait.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
		if len(s.procs.Running()) > 0 && s.held() == nil {
			waited += time.Second
		}
	}
	return nil
}
