package carry

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/batch/internal/rerun"
	"github.com/lampause/lampause/batch/internal/system"
)

// errTerminated says that the batch system has sent SIGTERM to every process. A script then runs its traps, or
// goes on after a killed command, and must not be resumed from there.
var errTerminated = errors.New("the batch system has signalled all processes of the script")

// scriptSignals is what a carrier needs to tell the signals of a Script apart.
type scriptSignals struct {
	canary     *canary
	queue      chan os.Signal  // forSteps, and signals that came while the script was starting
	boundaries <-chan struct{} // as in Script
}

// watchSignals starts the processes of scriptSignals, if the program is a Script or Rules apply.
func (c *carrier) watchSignals(ctx context.Context) (stop func(), err error) {
	if c.Script == nil && !c.rules.Apply() {
		return func() {}, nil
	}
	if c.watched.canary, err = startCanary(ctx, c.endsRun); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	c.watched.queue = make(chan os.Signal, 16)
	go func() {
		defer close(done)
		if slurm, ok := c.System.(*system.Slurm); ok {
			slurm.RelayStepSignals(ctx, c.watched.queue)
		}
	}()
	return func() {
		cancel()
		c.watched.canary.stop()
		<-done
	}, nil
}

// number returns the number of a signal, 0 for none.
func number(sig os.Signal) unix.Signal {
	switch s := sig.(type) {
	case rerun.Passed:
		return unix.Signal(s)
	case system.ForSteps:
		return unix.Signal(s)
	case unix.Signal:
		return s
	}
	return 0
}

// signal returns the event for sig, which may be nil.
func (d *driver) signal(sig os.Signal) machine.Signal {
	e := machine.Signal{Number: number(sig)}
	_, e.FromCaller = sig.(rerun.Passed)
	_, e.ToSteps = sig.(system.ForSteps)
	e.Warns = !e.FromCaller && d.System.Warns(e.Number)
	return e
}

// disturbed is machine.Answer.Disturbed.
func (c *carrier) disturbed() bool { return c.watched.canary.dead() || c.streams.InputCut() }
