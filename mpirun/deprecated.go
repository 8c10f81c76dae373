package mpirun

import (
	"errors"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/job"
)

// Error is a failure of the client itself, with the exit code that it leads to. errors.As finds it.
//
// Deprecated: Use errors.As with interface{ ExitCode() int }.
type Error struct {
	Exit int // job.Exit*
	Err  error
}

// Error implements error.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// ExitCode returns Exit.
func (e *Error) ExitCode() int { return e.Exit }

// ExitCode returns the exit code that err leads to: 0 for nil, that of an *Error or of a daemon's
// answer, else job.ExitInternal.
//
// Deprecated: Use errors.As with interface{ ExitCode() int }.
func ExitCode(err error) int {
	if err == nil {
		return 0
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Exit
	}
	if e, ok := errors.AsType[*apierror.Error](err); ok {
		return e.ExitCode()
	}
	return job.ExitInternal
}
