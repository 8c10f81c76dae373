package carry

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/batch/internal/system"
)

// restoreError is the failure of an engine to restart the program.
type restoreError struct{ error }

func (e restoreError) Unwrap() error { return e.error }

// interruptible calls do, which may take long, and cancels it when a signal asks us
// to end; told is that signal, unless do has failed for another reason.
func (c *carrier) interruptible(ctx context.Context, do func(context.Context) error) (told os.Signal, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- do(ctx) }()
	var late <-chan time.Time
	for {
		select {
		case err = <-done:
			if err == nil || ctx.Err() != nil {
				return told, err
			}
			if !errors.As(err, &restoreError{}) {
				return nil, err
			}
			late = time.After(machine.SignalSpread) // a signal may have killed the processes that were being restored
		case <-late:
			if told != nil {
				c.Say(fmt.Sprintf("interrupted by %s: %v", unix.SignalName(number(told)), err))
			}
			return told, err
		case sig := <-c.Signals:
			switch no := number(sig); {
			case no == unix.SIGINT, no == unix.SIGQUIT:
				told = sig
				cancel()
			case machine.Terminates(no):
				told = sig
				defer time.AfterFunc(machine.NoticeSpread, cancel).Stop()
			case c.Script != nil: // it may run already
				select {
				case c.watched.queue <- sig:
				default: // enough signals are queued
				}
			}
		}
	}
}

// unready ends a call whose program never ran. If the signal told means that the run ends, the job is
// requeued for the programs that are stored.
func (c *carrier) unready(ctx context.Context, told os.Signal, err error) (unix.WaitStatus, error) {
	if told == nil {
		return 0, err
	}
	no := number(told)
	o, oerr := c.System.Outlook(ctx)
	over := oerr != nil || o.Fate == system.Ending || o.Fate == system.Returning || c.System.Warns(no)
	if !over || !machine.Terminates(no) {
		return unix.WaitStatus(no), nil
	}
	saved, err := c.resumesLater(ctx)
	if err == nil && saved {
		err = system.ErrSaved
	}
	return unix.WaitStatus(no), err
}

// resumesLater reports whether a checkpoint waits for the next run, and requests that run.
func (c *carrier) resumesLater(ctx context.Context) (bool, error) {
	if c.step == nil || c.step.Ledger.Job.ID != "" {
		return ledger.Rescue(ctx, c.System, c.Dir, false)
	}
	epochs, err := c.step.Newest() // outside of a job, other programs in the directory are unrelated
	if len(epochs) > 0 {
		c.tell("stopped while restoring checkpoint %d: %v", epochs[0], system.ErrNoJob)
	}
	return len(epochs) > 0, err
}
