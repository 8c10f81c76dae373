package carry

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// A run ends before its first checkpoint, and has appended to a file, alone or not.
func TestAppendedOutputWithoutACheckpoint(t *testing.T) {
	for added, want := range map[string]int{"": 0, "other\n": job.ExitInternal} {
		j := newLogged(t, false)
		j.run(os.O_APPEND)
		say(t, j.out, "yesterday\n")
		start := func() *carrier {
			c := j.claim("a")
			c.Program = job.Program{Dir: filepath.Join(j.dir, "none"), Env: []string{"TMPDIR=" + j.dir}}
			formattest.Must(t, (&starter{carrier: c}).startNew(t.Context(), false))
			return c
		}
		first := start()
		stdio, _ := first.streams.ForProgram()
		say(t, stdio[1], "step 1\n")
		j.appendAsOther(added)
		first.streams.Close()
		j.run(os.O_APPEND, first)
		if got := start().verdict(0).ExitStatus(); got != want {
			t.Errorf("%q: exit status %d, want %d", added, got, want)
		}
	}
}

// The later checkpoint of another program keeps lines in the job's standard error.
func TestRepeatedStandardErrorIsAFinding(t *testing.T) {
	j := newLogged(t, true)
	j.run(os.O_APPEND)
	a, b := j.call("a", nil), j.call("b", nil)
	at := j.mark(a, "a1\n")
	j.mark(b, "a2\n")
	j.run(os.O_APPEND, a, b)
	a = j.claim("a")
	a.Stdio[1], a.step.Record.Marks = a.Stdio[0], map[job.Epoch]ledger.Mark{1: *at}
	formattest.Must(t, (&resumer{carrier: a, epoch: 1}).restart(t.Context()))
	if got := a.verdict(0).ExitStatus(); got != job.ExitInternal {
		t.Errorf("exit status %d", got)
	}
}
