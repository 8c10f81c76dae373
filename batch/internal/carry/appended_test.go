package carry

import (
	"io"
	"os"
	"os/exec"
	"testing"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// appendAsOther appends text through a descriptor of its own, and returns that.
func (j *logged) appendAsOther(text string) *os.File {
	f, err := os.OpenFile(j.path, os.O_WRONLY|os.O_APPEND, 0)
	formattest.Must(j.t, err)
	j.t.Cleanup(func() { _ = f.Close() })
	say(j.t, f, text)
	return f
}

// piped is a call whose program prints text into "| cat >> FILE".
func (j *logged) piped(name string, from *ledger.Mark, text string) (*carrier, *ledger.Mark) {
	r, w, err := os.Pipe()
	formattest.Must(j.t, err)
	cat := exec.CommandContext(j.t.Context(), "cat")
	cat.Stdin, cat.Stdout = r, j.out
	c := j.claim(name)
	c.Stdio[1], c.Stdio[2] = w, w
	formattest.Must(j.t, cat.Start(), r.Close(), c.openStreams(j.t.Context(), from, true))
	stdio, _ := c.streams.ForProgram()
	_, err = io.WriteString(stdio[1], text)
	var m ledger.Mark
	formattest.Must(j.t, err, c.streams.Started(), c.streams.Drain(), c.streams.Ended(&m), w.Close(), cat.Wait())
	return c, &m
}

func TestReaderThatAppends(t *testing.T) {
	for _, c := range []struct {
		added, later, want, setAside string
		status                       int
	}{
		{want: "old\n1\n"},
		{added: "lam: stored\n", want: "old\n1\n"},
		{later: "b\n", want: "old\n1\nb\n", setAside: "1\nb\n"},
		{added: "other\n", want: "old\n1\nother\n1\n", status: job.ExitInternal},
	} {
		j := newLogged(t, false)
		j.run(os.O_APPEND)
		say(t, j.out, "old\n")
		a, ofA := j.piped("a", nil, "1\n")
		b, ofB := j.piped("b", nil, c.later)
		say(t, j.out, c.added)
		j.run(os.O_APPEND, a, b)
		a, _ = j.piped("a", ofA, "")
		j.piped("b", ofB, "")
		if j.want(c.want, c.setAside); a.verdict(0).ExitStatus() != c.status {
			t.Errorf("%+v: findings: %v", c, a.step.Record.Findings)
		}
	}
}

func TestReaderLogIsSetAsideWhenTheProgramStartsAgain(t *testing.T) {
	j := newLogged(t, false)
	j.run(os.O_APPEND)
	a, _ := j.piped("a", nil, "first\n")
	j.run(os.O_APPEND, a)
	j.piped("a", nil, "second\n")
	j.want("second\n", "first\n")
}
