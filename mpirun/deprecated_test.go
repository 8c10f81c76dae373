package mpirun

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"testing"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/job"
)

func TestDeprecatedError(t *testing.T) {
	_, err := readPrograms(t.TempDir())
	var e *Error
	if !errors.As(err, &e) || e.ExitCode() != job.ExitConfig || e.Error() != err.Error() {
		t.Errorf("got %#v for %v, want an *Error with the same text and exit %d", e, err, job.ExitConfig)
	}
}

func TestDeprecatedExitCode(t *testing.T) {
	for err, want := range map[error]int{
		nil:                                   0,
		io.EOF:                                job.ExitInternal,
		&exec.ExitError{}:                     job.ExitInternal,
		fail(job.ExitUsage, "no program"):     job.ExitUsage,
		apierror.New(apierror.NoRoom, "full"): job.ExitNoNodes,
		fmt.Errorf("%w", &Error{3, io.EOF}):   3,
	} {
		if got := ExitCode(err); got != want {
			t.Errorf("ExitCode(%#v) = %d, want %d", err, got, want)
		}
	}
}
