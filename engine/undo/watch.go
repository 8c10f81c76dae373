package undo

import (
	"context"
	"errors"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
)

// ChangedReads returns a finding for each of the watched files that the processes have opened for reading.
// Those are the files that others had changed when the job started again; see Open.
func ChangedReads(ctx context.Context, ask Witness, watched []string) (notes []job.Note) {
	if len(watched) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	a, err := ask(ctx, witness.Order{Op: witness.Opened})
	if err != nil && !errors.Is(err, witness.ErrNone) { // without a witness the whole directory is named
		a.Opened = watched
	}
	for _, path := range a.Opened {
		notes = append(notes, job.Notef(job.NoteFile, "%s was changed or removed before the first checkpoint, and the job started again with it as it is", path))
	}
	return notes
}
