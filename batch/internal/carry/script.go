package carry

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
)

// Script is a program that is a batch script.
type Script interface {
	// Install puts what the script needs into dir, which is the same in every run. It returns the command that
	// starts the script, and Around.Covers.
	Install(ctx context.Context, dir string, resumes bool) (argv []string, covers []Mount, err error)
	// Requeued reports whether the script that is installed in dir has requeued its own job.
	Requeued(dir string) bool
	// IsJob reports whether the job ends with the script; otherwise another script has called it.
	IsJob() bool
	// Warning returns the signal before the time limit that the script is to be spared; 0 for none.
	Warning() (sig unix.Signal, before time.Duration)
	// SignalSteps sends a signal to the tasks of all running steps.
	SignalSteps(sig unix.Signal)
	// StepVariables returns what its steps need in the environment. temp is Around.Temp.
	StepVariables(temp string) []string
	// Boundaries delivers a value when a step begins. It is called once, after Install.
	Boundaries() <-chan struct{}
}

// requeuedItself reports whether the program is a script that wants to start again from its first line, on
// its files as they are.
func (c *carrier) requeuedItself() bool {
	return c.Script != nil && c.Script.Requeued(c.step.ScriptDir())
}

// installScript prepares this run of a Script.
func (c *starter) installScript(ctx context.Context) (err error) {
	if c.Script == nil {
		return nil
	}
	epochs, err := c.step.Newest()
	if err != nil {
		return err
	}
	c.Program.Argv, c.covers, err = c.Script.Install(ctx, c.step.ScriptDir(), len(epochs) > 0)
	c.watched.boundaries = c.Script.Boundaries()
	if err != nil && len(c.step.Record.Runs) == 0 {
		err = errors.Join(err, c.step.Forget(ctx))
	}
	return err
}

// configureSteps adds the variables that the srun of a Script needs.
func (c *starter) configureSteps(ctx context.Context) {
	site, ok := c.System.(system.Stepper)
	if c.Script == nil || !ok {
		return
	}
	c.Program.Env = append(slices.Concat(c.Program.Env, c.Script.StepVariables(c.step.Record.Temp)), site.SiteVariable(ctx, c.Say))
}

// forgetScript removes the ledger of a job whose script has ended, as no later run will ask for it.
func (c *carrier) forgetScript(ctx context.Context) {
	if !c.isJob() || c.step.Record.Status == nil {
		return
	}
	if err := c.step.Forget(ctx); err != nil {
		c.Say("cannot remove " + c.step.Dir + ": " + err.Error())
	}
}
