package cli

import (
	"strings"
	"testing"

	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

func TestTableOfAVacatedJobWithControlCharacters(t *testing.T) {
	var out strings.Builder
	a := &App{cmdline.Invocation{Output: cmdline.Output{Stdout: &out}}}
	j := control.Job{Job: 1, Name: "x\x1b[31m\ny", State: job.Failed, ExitCode: new(job.ExitCheckpoint), Epoch: 3}
	if err := a.printer().showJobs([]control.Job{j}, nil); err != nil || !strings.Contains(out.String(), `x\x1b[31m\ny  STOPPED`) {
		t.Errorf("%q, %v", out.String(), err)
	}
}
