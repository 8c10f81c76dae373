package cli

import (
	"fmt"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/job"
)

// WithExit attaches the exit code that the command should end with. With a nil
// err the command ends with code and prints nothing more.
func WithExit(code int, err error) error { return &apierror.Exit{Code: code, Err: err} }

// usage is an error about the command line itself.
func usage(format string, args ...any) error {
	return WithExit(job.ExitUsage, fmt.Errorf(format, args...))
}
