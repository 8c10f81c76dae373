package system

import (
	"context"
	"os"

	"golang.org/x/sys/unix"
)

// ForSteps is a signal that was sent to the steps of a job, and not to its script.
type ForSteps unix.Signal

// Signal implements os.Signal.
func (ForSteps) Signal() {}

// String implements os.Signal.
func (s ForSteps) String() string { return unix.Signal(s).String() }

// Stepper is a System whose jobs have steps, for which lam has an srun of its own.
type Stepper interface {
	// SiteVariable returns the site's settings for that srun, as NAME=VALUE.
	SiteVariable(ctx context.Context, say func(string)) string
	// RelayStepSignals sends to signals what the job's steps get, as ForSteps, until ctx ends.
	RelayStepSignals(ctx context.Context, signals chan<- os.Signal)
}
