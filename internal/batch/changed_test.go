package batch_test

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/check/formattest"
	"github.com/lampause/lampause/internal/check/tier"
	"github.com/lampause/lampause/job"
)

// A run is killed, and the user changes something. The next run refuses, and the one after a remedy is right.
func TestChangedBetweenRuns(t *testing.T) {
	tier.Engine(t)
	bin := publicDir(t)
	install(t, bin)
	const program = "#!/bin/sh\nread x; echo old $x >>log; echo >$1/reached; until [ -e $1/open ]; do sleep 0.02; done\n"
	for name, c := range map[string]struct{ change, named, remedy, flag, want string }{
		"program":         {change: "sed -i s/old/new/ a/prog", named: "a/prog was changed", flag: "--keep-changed", want: "new 1\n"},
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
			done := run("")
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
