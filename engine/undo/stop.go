package undo

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Check returns a *job.ConflictError if a restart from epoch e has to be refused. It changes nothing.
// inputs, from Inputs.Conflicts, join the list.
//
// Expected errors: also those of journal.Conflicts.
func Check(files journal.Config, e job.Epoch, on job.OnConflict, inputs ...job.Conflict) (err error) {
	var found []job.Conflict
	if on == job.ConflictRefuse && len(files.Dirs) > 0 {
		found, err = journal.Conflicts(files, e)
	}
	for _, c := range inputs {
		if !names(found, c.Path) {
			found = append(found, c)
		}
	}
	if len(found) > 0 {
		return &job.ConflictError{Conflicts: found}
	}
	return err
}

// stopLimit bounds the wait for a file server when a job stops.
const stopLimit = 6 * time.Second

// RecordStop records how a program that has just ended left its files, for Check. Of a job's pods the last
// one does the work. It must not follow a refused restart: changes of others would pass for the program's.
func RecordStop(files journal.Config) error {
	if len(files.Dirs) == 0 {
		return nil
	}
	done := make(chan error, 1)
	go func() { done <- journal.RecordStop(files) }() // ends with the process, if not before
	select {
	case err := <-done:
		return err
	case <-time.After(stopLimit):
		return fmt.Errorf("record the state of the files in %s: %w", strings.Join(files.Dirs, ", "), context.DeadlineExceeded)
	}
}

// Stopped follows the end of the pod's init. It calls RecordStop once, if the pod has had the files.
func (d *Driver) Stopped() error {
	if !d.used.Swap(false) {
		return nil
	}
	return RecordStop(d.Files)
}
