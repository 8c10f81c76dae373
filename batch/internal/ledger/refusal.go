package ledger

import (
	"errors"

	"github.com/lampause/lampause/job"
)

// Refusal is a conflict whose text already says what the user can do.
type Refusal struct{ Err error }

// Error implements error.
func (r Refusal) Error() string { return r.Err.Error() }

// As finds the files behind a Refusal. It does not unwrap, so that it is not explained as a job.ErrConflict.
func (r Refusal) As(target any) bool { return errors.As(r.Err, target) }

// ExitCode returns job.ExitConflict.
func (Refusal) ExitCode() int { return job.ExitConflict }
