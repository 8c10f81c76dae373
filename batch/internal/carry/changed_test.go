package carry_test

import (
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// A run is killed, and the user changes something. The next run refuses, and the one after a remedy is right.
func TestChangedBetweenRuns(t *testing.T) {
	tier.Engine(t)
	bin := publicDir(t)
	install(t, bin)
	const program = "#!/bin/sh\nread x; echo old $x >>log; echo >$1/reached; until [ -e $1/open ]; do sleep 0.02; done\n"
	for name, c := range map[string]struct{ change, named, remedy, flag, want string }{
		"standard input":  {change: "echo 2 >a/in", named: "a/in is not", remedy: "echo 1 >a/in; touch a/prog", want: "old 1\n"},
		"renamed":         {change: "mv a b", named: "work/a\n", remedy: "mv b a", want: "old 1\n"},
		"moved by a copy": {change: "cp -a a b; rm -r a", named: "work/a\n", remedy: "rm b/log", flag: "--start-afresh", want: "old 1\n"},
	} {
		t.Run(name, func(t *testing.T) {
			j := newGatedJob(t, "./prog", nil, os.O_TRUNC)
			sh := func(script string) {
				formattest.Must(t, exec.CommandContext(t.Context(), "sh", "-ec", "cd $0/work; "+script, j.top, program).Run())
			}
			run := func(flag string) <-chan error {
				return j.start("sh", "-c", `cd ? && exec $0 batch `+flag+` "$@" <in`, bin+"/lam")
			}
			sh(`mkdir a; printf %s "$1" >a/prog; chmod +x a/prog; echo 1 >a/in`)
			killAtGate(t, j, run(""))
			sh("touch ../open; " + c.change)
			var exit *exec.ExitError
			if err := <-run(""); !errors.As(err, &exit) || exit.ExitCode() != job.ExitConflict || !strings.Contains(j.stderr.String(), c.named) {
				t.Fatalf("want a refusal with %q: %v", c.named, err)
			}
			sh(c.remedy)
			formattest.Must(t, <-run(c.flag))
			wantOutput(t, j.only("work/?/log"), c.want)
			j.only("work/?/.lam/*/prog-*")
		})
	}
}

func killAtGate(t *testing.T, j *gatedJob, done <-chan error) {
	t.Helper()
	for len(j.glob("reached")) == 0 {
		select {
		case err := <-done:
			t.Fatalf("ended before its gate: %v", err)
		case <-time.After(10 * time.Millisecond):
		}
	}
	formattest.Must(t, syscall.Kill(-j.cmd.Process.Pid, syscall.SIGKILL))
	if <-done == nil {
		t.Fatal("not killed")
	}
}

// Files that the command line does not name count only if the next run reads what somebody else has changed.
func TestChangedInDirectory(t *testing.T) {
	tier.Engine(t)
	bin := publicDir(t)
	install(t, bin)
	const program = `cat INCAR sub/optional same >/dev/null; read x <>fortran; echo >$1/reached
		until [ -e $1/open ]; do sleep 0.02; done; echo >>results; echo mine >scratch; read x <scratch`
	for change, want := range map[string][]string{
		"echo new | tee foreign sub/INCAR scratch >>results; cp same x; mv x same": nil,
		"echo more >>INCAR; rm sub/optional; sed -i s/old/new/ fortran foreign":    {"INCAR", "sub/optional", "fortran"},
		"echo >>prog": {"prog"},
	} {
		j := newGatedJob(t, "./prog", nil, os.O_TRUNC)
		sh := func(script string) {
			formattest.Must(t, exec.CommandContext(t.Context(), "sh", "-ec", "cd $0/work; "+script, j.top, program).Run())
		}
		sh(`printf '#!/bin/sh\n%s' "$1" >prog; chmod +x prog; mkdir sub; echo old | tee INCAR sub/INCAR sub/optional same fortran foreign results scratch`)
		killAtGate(t, j, j.start(bin+"/lam", "batch"))
		sh("touch ../open; " + change)
		err := <-j.start(bin+"/lam", "batch")
		said, code := j.stderr.String(), min(len(want), 1)*job.ExitInternal
		missing := func(name string) bool { return !strings.Contains(said, "work/"+name+" was changed") }
		if j.cmd.ProcessState.ExitCode() != code || strings.Count(said, " was changed") != len(want) || slices.ContainsFunc(want, missing) {
			t.Errorf("%s: %v, want status %d for %q:\n%s", change, err, code, want, said)
		}
	}
}
