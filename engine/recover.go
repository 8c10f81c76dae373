package engine

import (
	"context"
	"errors"
	"slices"

	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/intercept/view/times"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/wishes"
)

// Stop freezes the processes for a rollback, whatever they do. Report.LostRanks has those that are gone.
func (s *Session) Stop(ctx context.Context) (*pause.Report, error) {
	if s.rebuilt != nil {
		return nil, errors.New("the pod was rebuilt for another attempt and is to be replaced")
	}
	if err := s.FindRanks(); err != nil {
		return nil, err
	}
	r, err := s.Pod.Stop(ctx)
	s.relief.relieve() // the processes may have been larger at the epoch
	s.relief.lookNow() // a stall may have been under way
	return r, err
}

// Rollback puts stopped processes back to an epoch, and leaves them frozen. generation is as in pause.Pod.Rollback.
//
// Expected errors: *pause.Refusal, and nothing was touched. After any other, Report.LostRanks must not run on.
func (s *Session) Rollback(ctx context.Context, e job.Epoch, generation uint64) (*pause.Report, error) {
	r, err := s.Pod.Rollback(ctx, e, generation)
	if err != nil {
		return r, err
	}
	s.event = wishes.RolledBack
	renumbered, err := s.cfg.Identities(ctx, s.frozenPod(), undo.Return{Record: r.Identities, Times: r.Times, Epoch: e})
	if err != nil {
		ranks, _, unknown := s.cfg.Ranks()
		for _, lost := range ranks {
			r.LostRanks = append(r.LostRanks, lost.Rank)
		}
		return r, errors.Join(err, unknown)
	}
	r.Notes = slices.Concat(r.Notes, s.Pod.EditedInputs(ctx, s.cfg.Files.Exempt), renumbered)
	return r, nil
}

// Rejoin takes the place of Rollback for processes that stand at an epoch of mode Move, and go on from there.
func (s *Session) Rejoin(ctx context.Context, e job.Epoch, generation uint64) (*pause.Report, error) {
	s.event = wishes.Continued
	return s.Pod.Rejoin(ctx, e, generation)
}

// Restore takes over the frozen processes that were built from m, and has their file calls intercepted as before. It
// returns what is not as it was at the checkpoint. Release or Discard follows, also after an error.
func (s *Session) Restore(ctx context.Context, built *restart.Pod, m *image.Manifest) ([]job.Note, error) {
	s.rebuilt, s.event = built, wishes.Restarted
	pod := s.frozenPod()
	if err := s.cfg.Journal.StopWritesAgain(ctx, pod); err != nil {
		return nil, err
	}
	renumbered, err := s.cfg.Identities(ctx, pod, undo.Return{Record: m.Identities, Times: m.Times, Epoch: m.Epoch, Rebuilt: true})
	return slices.Concat(built.Notes(), renumbered, noteOpenStatFiles(m)), err
}

// Restored reports whether processes wait for Release or Discard after a Restore.
func (s *Session) Restored() bool { return s.rebuilt != nil }

// Discard kills the processes of a Restore that were not released.
func (s *Session) Discard() error {
	built := s.rebuilt
	if built == nil {
		return nil
	}
	s.rebuilt = nil
	return built.Close()
}

// Release tells the callbacks of the recovery, and lets the processes go on. With stopped they are left stopped as by
// SIGSTOP, without executing anything first. After an error they stay frozen.
func (s *Session) Release(ctx context.Context, stopped bool) (*pause.Report, error) {
	if err := s.cfg.Callbacks.Back(ctx, s.event, stopped); err != nil {
		return nil, err
	}
	switch {
	case s.rebuilt != nil:
		if err := s.rebuilt.Release(ctx, stopped); err != nil {
			return nil, err
		}
		s.rebuilt = nil
		return &pause.Report{}, nil
	case stopped:
		return s.Pod.ReleaseStopped(ctx)
	}
	return s.Pod.Release(ctx)
}

// noteOpenStatFiles names the files in /proc that were open at a checkpoint, and so show the times of the new processes.
func noteOpenStatFiles(m *image.Manifest) (notes []job.Note) {
	for i := range m.Descriptions {
		if path := m.Descriptions[i].Path; times.IsStatFile(path) {
			notes = append(notes, job.Notef(job.NoteState, "%s was open at the checkpoint, and shows times that began anew at the restart: check what the program derives from them", path))
		}
	}
	return notes
}
