package cmdline

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/usertext/nearest"
	"github.com/lampause/lampause/job"
)

// ExitInterrupted is the code of a command that was ended by Ctrl-C, the same as if the signal had
// killed it.
const ExitInterrupted = 130

// ReportError prints the error of a command as one line, unless it is silent, and returns the exit code.
func ReportError(stderr io.Writer, err error) int {
	if err == nil {
		return 0
	}
	var quiet interface{ Silent() bool }
	if !errors.As(err, &quiet) || !quiet.Silent() {
		_, _ = fmt.Fprintf(stderr, "lam: %v\n", err)
	}
	return apierror.ExitCode(err)
}

// WithExit attaches the exit code that the command should end with. With a nil
// err the command ends with code and prints nothing more.
func WithExit(code int, err error) error { return &apierror.Exit{Code: code, Err: err} }

// Usage is an error about the command line itself.
func Usage(format string, args ...any) error {
	return WithExit(job.ExitUsage, fmt.Errorf(format, args...))
}

// Ended ends the command with the exit code of a job, and prints nothing more.
func Ended(code int) error {
	if code == 0 {
		return nil
	}
	return WithExit(code, nil)
}

// FlagError makes one line of a wrong flag, with the nearest known one.
func FlagError(cmd *cobra.Command, err error) error {
	text := strings.TrimSpace(strings.SplitN(err.Error(), "\n", 2)[0])
	if word, ok := strings.CutPrefix(text, "unknown flag: --"); ok {
		if near := nearestFlag(cmd, word); near != "" {
			return Usage("unknown flag --%s; did you mean --%s? (%s --help lists all)", word, near, cmd.CommandPath())
		}
	}
	// The error text of strconv is not meant for users.
	if i := strings.Index(text, "strconv."); i >= 0 {
		text = text[:i] + "not a whole number"
		if strings.HasSuffix(err.Error(), strconv.ErrRange.Error()) {
			text += " of this size"
		}
	}
	return Usage("%s (%s --help lists all)", text, cmd.CommandPath())
}

// nearestFlag returns the flag of cmd whose name is closest to word, if it is
// close at all.
func nearestFlag(cmd *cobra.Command, word string) string {
	word, _, _ = strings.Cut(word, "=")
	var names []string
	see := func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	}
	cmd.LocalFlags().VisitAll(see)
	cmd.InheritedFlags().VisitAll(see)
	return nearest.Word(word, names)
}
