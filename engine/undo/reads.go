package undo

import (
	"context"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
)

// ListFindings returns a finding for each file that repeated work has read although somebody else had changed it, and
// for each disk that was full while the job's journal or images took room there.
func ListFindings(ctx context.Context, ask Witness) []job.Note {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	a, _ := ask(ctx, witness.Order{Op: witness.Changed}) // an init that has died took the work with it
	return a.Findings
}
