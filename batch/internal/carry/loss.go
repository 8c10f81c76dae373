package carry

import (
	"context"
	"slices"

	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/job"
)

// LossWatcher is a Program whose files have a journal.
type LossWatcher interface {
	// WatchLosses reports the losses of that journal, at most until ctx ends.
	WatchLosses(ctx context.Context, report func(job.JournalLoss))
}

// watchLosses has the losses of the program's journal arrive at pendingLosses, until ctx ends.
func (s *saver) watchLosses(ctx context.Context) {
	watcher, ok := s.program.(LossWatcher)
	if !ok || len(s.step.Record.Files.Dirs) == 0 {
		return
	}
	losses := make(chan job.JournalLoss)
	s.losses = losses
	go watcher.WatchLosses(ctx, func(loss job.JournalLoss) {
		select {
		case losses <- loss:
		case <-ctx.Done():
		}
	})
}

// pendingLosses delivers nothing during a checkpoint, which may make the loss harmless.
func (s *saver) pendingLosses() <-chan job.JournalLoss {
	if s.done != nil {
		return nil
	}
	return s.losses
}

// judgeLoss asks for a checkpoint if a loss affects the newest one, and says each reason once. Otherwise it returns nil.
func (s *saver) judgeLoss(loss job.JournalLoss) machine.Event {
	if !loss.NeedsCheckpoint(s.newest) {
		return nil
	}
	if !slices.Contains(s.notes, loss.Reason) {
		s.notes = append(s.notes, loss.Reason)
		s.Say(loss.Reason + "; the next checkpoint is brought forward to protect the job again")
	}
	return machine.JournalLost{}
}
