// Package call has what concerns one call of lam in a batch script, whether or not that script is run again: the
// standard streams that it hands over to its step, its result, and the error that ends the script.
package call

// StopError says that the calling script has to be ended: its next lines would work on the wrong files, and could
// end with 0.
type StopError struct{ Err error }

// Error implements error.
func (e StopError) Error() string { return e.Err.Error() }

// Unwrap returns the reason.
func (e StopError) Unwrap() error { return e.Err }
