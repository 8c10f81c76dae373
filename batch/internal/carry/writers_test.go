package carry

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// logged is a job whose calls all write to one file.
type logged struct {
	t    *testing.T
	dir  string
	job  system.Job
	path string
	out  *os.File
}

func newLogged(t *testing.T, ofScript bool) *logged {
	j := &logged{t: t, dir: t.TempDir(), job: system.Job{ID: "7"}, path: filepath.Join(t.TempDir(), "out")}
	if ofScript {
		j.job.Outputs = []system.Output{{Path: j.path, Appends: true}}
	}
	return j
}

// run ends the calls and begins the next run.
func (j *logged) run(flags int, calls ...*carrier) {
	for _, c := range calls {
		c.step.Record.Runs = append(c.step.Record.Runs, ledger.Run{From: 1})
		closeStep(j.t, c.step)
	}
	f, err := os.OpenFile(j.path, os.O_CREATE|os.O_WRONLY|flags, 0o600)
	formattest.Must(j.t, err)
	j.t.Cleanup(func() { _ = f.Close() })
	j.out, j.job.Run = f, j.job.Run+"1"
}

func (j *logged) claim(name string) *carrier {
	l, err := ledger.Open(j.t.Context(), j.dir, j.job)
	formattest.Must(j.t, err)
	s, err := l.Claim(j.t.Context(), name, command("./a"), "", nobody)
	null, err2 := os.Open(os.DevNull)
	formattest.Must(j.t, err, err2)
	j.t.Cleanup(func() { formattest.Must(j.t, s.Close(), null.Close()) })
	c := &carrier{step: s, Config: Config{Engine: &actor{}, Stdio: streams.Stdio{null, j.out, j.out}, Say: nobody}}
	c.space = c.workspace()
	c.space.Step = s
	c.images, err = s.Images()
	formattest.Must(j.t, err)
	j.t.Cleanup(c.streams.Close)
	return c
}

func (j *logged) call(name string, from *ledger.Mark) *carrier {
	c := j.claim(name)
	formattest.Must(j.t, c.openStreams(j.t.Context(), from, true))
	return c
}

// mark writes text and takes the mark of a checkpoint.
func (j *logged) mark(c *carrier, text string) *ledger.Mark {
	say(j.t, j.out, text)
	m, err := c.streams.Mark()
	formattest.Must(j.t, err, c.streams.Keep(j.t.Context(), &m))
	return &m
}

func (j *logged) want(text, setAside string) {
	j.t.Helper()
	got, err := os.ReadFile(j.path)
	items, err2 := aside.Find(filepath.Dir(j.path))
	formattest.Must(j.t, err, err2)
	var kept []byte
	for _, it := range items {
		b, err := os.ReadFile(it.File)
		formattest.Must(j.t, err)
		kept = append(kept, b...)
	}
	if string(got) != text || string(kept) != setAside {
		j.t.Errorf("%q and %q set aside, want %q and %q", got, kept, text, setAside)
	}
}

func TestConcurrentProgramsInOneFile(t *testing.T) {
	for name, c := range map[string]struct {
		between, meanwhile, setAside string
		status                       int
	}{
		"whole":    {},
		"lost":     {meanwhile: "a2\n", setAside: "a1\nb1\na2\n", status: job.ExitInternal},
		"repeated": {between: "a2\n", setAside: "a1\nb1\n", status: job.ExitInternal},
	} {
		j := newLogged(t, false)
		j.run(os.O_TRUNC)
		a, b := j.call("a", nil), j.call("b", nil)
		ofA, ofB := j.mark(a, "a1\nb1\n"), j.mark(b, c.between)
		j.run(os.O_TRUNC, a, b)
		j.call("a", ofA)
		say(t, j.out, c.meanwhile)
		if got := j.call("b", ofB).verdict(0).ExitStatus(); got != c.status {
			t.Errorf("%s: exit status %d, want %d", name, got, c.status)
		}
		j.want("a1\nb1\n"+c.between, c.setAside)
	}
}

func TestLinesOfOthersAreSetAside(t *testing.T) {
	for added, setAside := range map[string]string{"lam: stored\nbegin\n": "", "another job\n": "another job\n"} {
		j := newLogged(t, true)
		j.job.Number = "7"
		j.run(os.O_APPEND)
		a := j.call("a", nil)
		at := j.mark(a, "begin\n")
		j.run(os.O_APPEND, a)
		say(t, j.out, added)
		j.call("a", at)
		j.want("begin\n", setAside)
	}
}

// The lines of a discarded run leave the log, unless those of another program are among them.
func TestLogOfAProgramThatStartsAfresh(t *testing.T) {
	for shared, want := range map[bool]string{false: "begin\n", true: "begin\nold\n"} {
		j := newLogged(t, true)
		j.run(os.O_TRUNC)
		say(t, j.out, "begin\n")
		a := j.call("a", nil)
		if shared {
			j.call("b", nil)
		}
		j.mark(a, "old\n")
		j.run(os.O_TRUNC, a)
		a = j.claim("a")
		a.Program = job.Program{Dir: filepath.Join(j.dir, "none"), Env: []string{"TMPDIR=" + j.dir}}
		formattest.Must(t, (&starter{carrier: a}).startNew(t.Context(), true))
		if j.want(want, ""); (a.verdict(0) != 0) != shared {
			t.Errorf("shared %v: findings %v", shared, a.step.Record.Findings)
		}
	}
}

func TestResumingRepeatsLines(t *testing.T) {
	for name, c := range map[string]struct {
		runs    []ledger.Run
		repeats bool
		status  int
	}{
		"once":            {},
		"twice":           {runs: []ledger.Run{{From: 1}}, status: job.ExitInternal},
		"during a replay": {repeats: true, status: job.ExitInternal},
	} {
		j := newLogged(t, false)
		j.run(os.O_APPEND)
		say(t, j.out, "1\n2\n")
		a := j.claim("a")
		a.step.Record.Runs = c.runs
		a.step.Record.Marks = map[job.Epoch]ledger.Mark{1: {Last: true, Repeats: c.repeats, Outputs: map[string]int64{j.path: 2}}}
		formattest.Must(t, (&resumer{carrier: a, epoch: 1}).restart(t.Context()))
		if got := a.verdict(0).ExitStatus(); got != c.status {
			t.Errorf("%s: exit status %d, want %d", name, got, c.status)
		}
	}
}
