package batch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/system"
)

// errTerminated says that the batch system has sent SIGTERM to every process. A script then runs its traps, or
// goes on after a killed command, and must not be resumed from there.
var errTerminated = errors.New("the batch system has signalled all processes of the script")

// scriptSignals is what a carrier needs to tell the signals of a Script apart.
type scriptSignals struct {
	canary     *canary
	queue      chan os.Signal  // forSteps, and signals that came while the script was starting
	boundaries <-chan struct{} // as in Script
	warned     bool            // the signal before the time limit has come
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

// heardByScript is heard for a Script. It gets every signal, except those that announce the end of a run.
//
// Expected errors: errCancelled, errTerminated.
func (c *carrier) heardByScript(ctx context.Context, sig os.Signal) error {
	s := number(sig)
	o, err := c.System.Outlook(ctx)
	if err == nil {
		c.answers = true
		c.learn(o)
	}
	if c.System.Warns(s) || err != nil && ends(s) {
		c.ending()
	}
	_, toSteps := sig.(system.ForSteps)
	switch {
	case c.outlook.Fate == system.Cancelled, c.outlook.Fate != system.Running && c.requeuedItself():
		return system.ErrCancelled
	case c.watched.canary.dead():
		return errTerminated
	case c.outlook.Fate != system.Running, c.withholds(s):
	case toSteps:
		c.Script.SignalSteps(s)
	default:
		return c.program.Signal(s)
	}
	return nil
}

// withholds reports whether s is the warning before the time limit, and the script does not need it. Scripts
// take it for their end, and this one continues in the next run.
func (c *carrier) withholds(s unix.Signal) bool {
	const early = time.Minute // Source: --signal in sbatch(1)
	warning, before := c.Script.Warning()
	if s != warning || c.watched.warned || c.left() > before+early {
		return false
	}
	c.watched.warned = true
	if c.fails > 0 { // its own precautions may be all it has
		return false
	}
	c.tell("%s before the time limit is not passed on, as the script will continue in the next run; --lam-pass-warning changes that", unix.SignalName(s))
	return true
}

// scriptFate corrects the fate of a run in which a Script has ended. Running means that the end was its own.
func (c *carrier) scriptFate(status unix.WaitStatus) system.Fate {
	f := c.outlook.Fate
	if f == system.Cancelled || c.requeuedItself() {
		return system.Cancelled
	}
	if f != system.Running {
		time.Sleep(signalSpread)
	}
	switch terminated := c.watched.canary.dead(); {
	case terminated && f == system.Running:
		return system.Ending
	case !terminated && !c.Cluster && status == 0: // just in time
		return system.Running
	}
	return f
}

// terminate sends SIGTERM where the batch system would.
func (c *carrier) terminate() error {
	if c.Script == nil {
		return c.program.Signal(unix.SIGTERM)
	}
	var err error
	if !c.watched.canary.dead() { // otherwise its traps would run twice
		err = c.program.Signal(unix.SIGTERM)
		c.Script.SignalSteps(unix.SIGTERM)
	}
	if kerr := c.step.Keep(0); kerr != nil { // now: a script may last until we are killed
		c.Say(fmt.Sprintf("cannot remove the checkpoints in %s: %v", c.step.Dir, kerr))
	}
	return err
}
