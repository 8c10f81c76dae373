package carry

import (
	"fmt"

	"github.com/lampause/lampause/job"
)

// PreflightError is the error of Program.Checkpoint that ends a program with Around.Preflight.
type PreflightError struct{ Cause error }

// Error implements error.
func (e PreflightError) Error() string {
	return fmt.Sprintf("--preflight ends the program, as it could not be resumed after an interruption: %v", e.Cause)
}

// ExitCode returns job.ExitUsage, as `mpirun --preflight` does.
func (PreflightError) ExitCode() int { return job.ExitUsage }

// awaitsPreflight reports whether this run has to take the checkpoint of Config.Preflight. A cluster does that by itself.
func (d *driver) awaitsPreflight() bool { return d.Preflight && !d.Cluster && d.run().From == 0 }
