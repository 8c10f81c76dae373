package local

// Refused is an error with the exit code that the command should end with. errors.As finds it.
//
// Deprecated: Use errors.As with interface{ ExitCode() int }.
type Refused struct {
	Exit int // job.Exit*
	Err  error
}

// Error implements error.
func (r *Refused) Error() string { return r.Err.Error() }

// Unwrap returns the cause.
func (r *Refused) Unwrap() error { return r.Err }

// ExitCode returns Exit.
func (r *Refused) ExitCode() int { return r.Exit }
