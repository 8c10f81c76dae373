package undo

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// ToStart rolls back the files of a program that was killed without a checkpoint and is about to start
// again, and returns what it could not restore. It is not interrupted, as a partial rollback is useless.
//
// Expected errors: statefile.ErrNewer; those of the file system.
func ToStart(ctx context.Context, files journal.Config, on job.OnConflict) (_ []job.Note, err error) {
	d, err := Find(files, "")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	if d.journal == nil || !d.journal.Has(0) {
		var notes []job.Note
		for _, dir := range files.Dirs {
			if d.mayChange(dir) {
				notes = append(notes, StartedOn(dir))
			}
		}
		return notes, nil
	}
	if on == job.ConflictRefuse { // there is no checkpoint to keep, and the script has prepared its files again
		on = job.ConflictLeave
	}
	d.TakeOver(ctx) // only waits for killed processes: a file server keeps the locks of a lost node for longer
	return d.journal.RollBack(context.WithoutCancel(ctx), 0, rand.Text(), on)
}

// StartedOn is the finding of a program that starts again in a directory without a journal.
func StartedOn(dir string) job.Note {
	return job.Notef(job.NoteDirectory, "the program started again, and what it had changed in %s was not rolled back", dir)
}
