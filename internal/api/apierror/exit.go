package apierror

import "fmt"

// Exit gives an error the exit status that a command should end with. Without an
// error the command ends with it and prints nothing more.
type Exit struct {
	Code int
	Err  error
}

// Error implements error.
func (e *Exit) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit status %d", e.Code)
	}
	return e.Err.Error()
}

// Unwrap returns the cause.
func (e *Exit) Unwrap() error { return e.Err }

// Silent reports that there is nothing to print.
func (e *Exit) Silent() bool { return e.Err == nil }

// ExitCode returns the exit status.
func (e *Exit) ExitCode() int { return e.Code }
