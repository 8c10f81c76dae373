package carry

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/call"
	"github.com/lampause/lampause/batch/internal/machine"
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

// start starts the canary, and the relay of signals for steps.
func (w *scriptSignals) start(ctx context.Context, sys system.System, rules system.Rules) (stop func(), err error) {
	endsRun := func(s unix.Signal) bool { return rules.Apply() && sys.Warns(s) } // the canary dies of these, as of SIGTERM
	if w.canary, err = startCanary(ctx, endsRun); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	w.queue = make(chan os.Signal, 16)
	go func() {
		defer close(done)
		if steps, ok := sys.(system.Stepper); ok {
			steps.RelayStepSignals(ctx, w.queue)
		}
	}()
	return func() {
		cancel()
		w.canary.stop()
		<-done
	}, nil
}

// number returns the number of a signal, 0 for none.
func number(sig os.Signal) unix.Signal {
	switch s := sig.(type) {
	case call.Passed:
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
	_, e.FromCaller = sig.(call.Passed)
	_, e.ToSteps = sig.(system.ForSteps)
	e.Warns = !e.FromCaller && d.System.Warns(e.Number)
	return e
}

// disturbed is machine.Answer.Disturbed.
func (c *carrier) disturbed() bool { return c.watched.canary.dead() || c.streams.InputCut() }
