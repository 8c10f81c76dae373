package undo

import (
	"context"
	"errors"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
)

// lossEvery is how often the witness is asked for losses. It answers from memory.
const lossEvery = 500 * time.Millisecond

// WatchLosses calls report for each loss of a journal that supersedes the previous one. It returns when ctx ends, or
// if there is no journal.
func WatchLosses(ctx context.Context, ask Witness, report func(job.JournalLoss)) {
	var known job.JournalLoss
	for range wait.Ticks(ctx, lossEvery) {
		a, err := ask(ctx, witness.Order{Op: witness.Loss})
		if errors.Is(err, witness.ErrNone) {
			return
		}
		if err == nil && a.Loss.Supersedes(known) {
			known = a.Loss
			report(known)
		}
	}
}
