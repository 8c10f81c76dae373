package carry_test

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/tier"
)

// solver writes files in the usual ways, and waits at the gates in its arguments, or in INPUT.
const solver = `#!/bin/sh
[ $# = 0 ] && set -- $(cat INPUT)
exec 3>OUT
for g; do
	n=0; [ -e state ] && read n <state
	echo $((n + 1)) >state; echo $n $g >dump.$g; echo $g >>history; echo E $n $g >&3; echo at $g
	case $g in [12]) gate $g; esac
done
echo end $(cat state) >&3
`

func solverTools(t *testing.T) string {
	t.Helper()
	bin := siteTools(t)
	formattest.Must(t, os.WriteFile(bin+"/solve", []byte(solver), 0o755))
	return bin
}

func newSolverJob(t *testing.T, bin, script string) *siteJob {
	t.Helper()
	return newSiteJob(t, bin, "export PBS_O_WORKDIR=$PWD\n"+script)
}

// sh runs a command in the job's directory, and returns its output.
func (j *siteJob) sh(command string) string {
	j.t.Helper()
	cmd := exec.CommandContext(j.t.Context(), "sh", "-ec", command)
	cmd.Dir = j.top + "/work"
	out, err := cmd.CombinedOutput()
	if err != nil {
		j.t.Fatalf("%s: %v\n%s%s", command, err, out, &j.said)
	}
	return string(out)
}

const (
	eachStep = "for i in a b 1 c 2 d; do "
	// large is too large for a copy at the end of a step.
	large = `$LAM sh -c "echo $i >large; truncate -s 70M large; solve $i"`
)

func TestRepeatedLinesAreUndone(t *testing.T) {
	tier.Site(t)
	bin := solverTools(t)
	scripts := [][2]string{
		{"fresh start", `rm -f dump.* OUT; echo 5 >state; echo begun >>log; $LAM solve a 1 b 2`},
		{"sweep", eachStep + `echo $i >INPUT; $LAM solve; cp OUT OUT.$i; grep E OUT >>table; all="$all $(tail -n1 history)"; done; echo $all`},
		{"skips what exists", `[ -e OUT ] || $LAM solve a 1 b 2; cat OUT`},
		{"trap on exit", `trap '[ -e ~/gates/open.2 ] || rm -f OUT dump.* state history' EXIT; $LAM solve a 1 b 2`},
		{"skips by output", eachStep + `log=log.$i; [ -s "$log" ] && continue; $LAM solve $i >$log; done; cat log.*`},
		{"restart logic", `if ls dump.* >/dev/null 2>&1; then $LAM solve z; else $LAM solve a 1 b 2; fi`},
		{"new directory", `rm -rf run; mkdir run; cd run; $LAM solve a; mv OUT ../first; $LAM solve 1 b 2`},
		{"markers", eachStep + `[ -e done.$i ] || { $LAM solve $i && cp OUT OUT.$i && echo $i >>table && touch done.$i; } || exit; done`},
		{"moved and packed", `set -e; mkdir -p res; ` + eachStep + `$LAM solve $i; mv OUT res/$i; gzip -n dump.$i; done`},
		{"directory per step", eachStep + `mkdir -p $i; cd $i; echo 7 >state; $LAM solve $i >log; cat log >>../all; rm history; cd ..; done; cat all`},
		{"one directory for all", eachStep + `rm -rf run; mkdir run; (cd run; $LAM solve $i); cp run/OUT OUT.$i; done`},
		{"appended output", eachStep + `echo step $i >>log; $LAM solve $i >>log; done; cat log`},
		{"tee", eachStep + `echo step $i >>log; $LAM solve $i | tee -a log last; done`},
		{"reused output", eachStep + `$LAM solve $i >log; mv log log.$i; done; cat log.*`},
		{"backup", `[ -e OUT ] && mv OUT OUT.old; $LAM solve 1 2`},
		{"large and unread", eachStep + large + `; done; head -n1 large; rm large`},
	}
	for _, s := range tier.Sample(t, 4, scripts, func(s [2]string) string { return s[0] }) {
		t.Run(s[0], func(t *testing.T) {
			newSolverJob(t, bin, s[1]).threeRuns(syscall.SIGTERM)
		})
		t.Run(s[0]+" without a journal", func(t *testing.T) {
			j := newSolverJob(t, bin, s[1])
			j.lam += " --files truncate"
			j.threeRuns(syscall.SIGTERM)
		})
	}
}

// The script ends with 65 although it ignores failures, and neither its next line nor its trap runs.
func TestScriptIsStopped(t *testing.T) {
	tier.Site(t)
	bin := solverTools(t)
	type stop struct{ name, script, between, named, check, want string }
	cases := []stop{
		{"mktemp", `cd $(mktemp -d -p $PWD); $LAM solve 1`, "", "would never end", "cat */history", "1\n"},
		{"changed by the user", `(echo $($LAM sh -c 'exec 9<>held; echo >&9; solve 1'))`, "echo mine >held; sleep .1", "work/held was", "cat held", "mine\n"},
		{"date", `$LAM solve 1 $(date +%N)`, "", "would never end", "cat history", "1\n"},
		{"named", `cd $(mktemp -d -p $PWD); $LAM --lam-name x solve 1`, "", "would never end", "cat */history", "1\n"},
		{"dated output", `$LAM solve 1 >log.$(date +%N)`, "", "--lam-name", "cat history", "1\n"},
		{"large and copied", eachStep + large + `; head -n1 large >head.$i; done`, "", "work/large ", "head -qn1 head.* large", "a\nb\n1\n"},
		{"large and read", eachStep + large + `; read x <large; done`, "", "work/large ", "head -n1 large", "1\n"},
		{"same command skipped", eachStep + `[ -e OUT.$i ] || { echo $i >INPUT; $LAM solve; cp OUT OUT.$i; }; done`, "", "work/INPUT ", "ls OUT*", "OUT\nOUT.a\nOUT.b\n"},
		{"renamed directory", `[ -d run ] && mv run old; mkdir run; cd run; $LAM solve 1`, "", "was renamed to", "cat old/history", "1\n"},
		{"another branch", `cp state start 2>/dev/null; $LAM solve 1 >log`, "", "work/start ", "head -n1 log", "at 1\n"},
	}
	for _, c := range tier.Sample(t, 2, cases, func(c stop) string { return c.name }) {
		t.Run(c.name, func(t *testing.T) {
			j := newSolverJob(t, bin, "[ -e $GATES/open.1 ] && trap 'touch ~/on' EXIT\n"+c.script+"\ntouch ~/on")
			j.run(1, syscall.SIGTERM)
			j.open(2)
			j.sh(c.between)
			j.wantEnd(job.ExitConflict, c.named)
			if got := j.sh("test ! -e ../on; " + c.check); got != c.want || !strings.Contains(j.said.String(), "lam sbatch") {
				t.Errorf("%s: %q, want %q and the advice:\n%s", c.check, got, c.want, &j.said)
			}
		})
	}
}

// A killed run keeps no copy of what its program wrote last.
func TestRepeatedLinesAfterAKilledRun(t *testing.T) {
	tier.Site(t)
	bin := solverTools(t)
	j := newSolverJob(t, bin, `rm -f dump.*; $LAM solve a 1 b 2; true`)
	j.run(1, syscall.SIGTERM)
	j.run(2, syscall.SIGKILL)
	j.wantEnd(job.ExitConflict, "work/dump.b ")
	if got := j.sh("cat dump.a dump.1"); got != "0 a\n1 1\n" {
		t.Errorf("the dumps of the first run are %q", got)
	}
	if tier.Turn(t, "three runs") {
		newSolverJob(t, bin, `$LAM solve a; cp OUT OUT.a; grep E OUT >>table; $LAM solve 1 b 2`).threeRuns(syscall.SIGKILL)
	}
}

// A script that fails before it calls lam leaves a notice, and resumes once it is corrected.
func TestScriptFailsBeforeItsCall(t *testing.T) {
	tier.Site(t)
	j := newSolverJob(t, solverTools(t), `set -e; mkdir run; cd run; $LAM solve 1 a`)
	j.run(1, syscall.SIGTERM)
	j.wantEnd(1, "mkdir")
	j.sh("grep 'lam sbatch' ../out.unfinished")
	j.script = strings.Replace(j.script, "mkdir", "mkdir -p", 1)
	j.wantEnd(0, "goes on from checkpoint")
	if got := j.sh("test ! -e ../out.unfinished; cat run/history"); got != "1\na\n" {
		t.Errorf("history %q", got)
	}
}

// A SIGTERM that does not end the run reaches the script's trap while the program runs, as other signals do.
func TestTrapsRunWhileTheRunGoesOn(t *testing.T) {
	tier.Site(t)
	j := newSolverJob(t, solverTools(t), `trap 'echo usr1 >&2; touch $GATES/usr1' USR1; trap 'echo term >&2; touch $GATES/open.1' TERM
		$LAM solve 1 & lam=$!
		await() { until [ -e $GATES/$1 ]; do sleep 0.05; done; }
		(await reached.1; kill -USR1 $$; await usr1; kill -TERM $$) &
		until wait $lam; do :; done; grep TracerPid /proc/$$/status >&2`)
	j.wantEnd(0, "usr1\nterm\nTracerPid:\t0\n")
}
