package batch

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/job"
)

// preflightAfter is when the first checkpoint of Config.Preflight begins: the program should have loaded its
// libraries and opened its files. The pause grows by as much after each transient failure.
const preflightAfter = 2 * time.Second

// PreflightError is the error of Program.Checkpoint that ends a program with Around.Preflight.
type PreflightError struct{ Cause error }

// Error implements error.
func (e PreflightError) Error() string {
	return fmt.Sprintf("--preflight ends the program, as it could not be resumed after an interruption: %v", e.Cause)
}

// ExitCode returns job.ExitUsage, as `mpirun --preflight` does.
func (PreflightError) ExitCode() int { return job.ExitUsage }

// failPreflight ends the program and removes what is stored of it. The job is not requeued.
func (c *carrier) failPreflight(ctx context.Context, cause error) error {
	return errors.Join(cause, c.program.Close(), c.streams.Drain(), c.step.Forget(ctx))
}
