package carry_test

import (
	"context"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/tier"
)

// TestResumedByHand repeats a command outside of any job, as people do.
func TestResumedByHand(t *testing.T) {
	tier.Engine(t)
	bin := t.TempDir()
	install(t, bin)
	const prelude = `mkdir job; cd job; export G=$PWD/../gate
job='echo "first $RUN"; exec 3<>state; echo own >&3; : >$G.waits; until [ -e $G ]; do sleep 0.05; done; . $G; echo second'
run() { lam batch --files-exempt 'gate*' "$@" bash -c "$job"; }
await() { until eval "$1"; do sleep 0.05; done; }
crash() { echo "$1; : >$G.done; sleep 60" >$G; eval "lam batch --files-exempt 'gate*' bash -c \"\$job\" $2 &"; await '[ -e $G.done ]'; sleep 1; kill -9 $!; wait; sleep 1; echo "$1" >$G; }
tidied() { RUN=1 lam batch --lam-interval 1s --files-exempt 'gate*' bash -c "$job" & await '[ -e $G.waits ] && ls .lam/*/*/*/COMMITTED >&2'; rm -rf .lam; kill $!; wait; }
label() { job='echo srun: 1; echo lam: 2; : >$G.waits; until [ -e $G ]; do sleep 0.05; done; echo slurmstepd: 3'; }
piped() { echo old >out; store | eval "$1" | cat; : >$G; run | eval "$1" | cat; echo ${PIPESTATUS[0]}; cat out; }
results() { job='echo 1 >>result; echo 1 >out.1; '$job'; echo 2 >>result'; export job; printf '%s\n' "$1" >../script
  RUN=1 setsid bash ../script >out & await '[ -e $G.waits ]'; pkill -s $! -xo lam; wait; : >$G; eval "$2"; bash ../script >out; echo $? $(cat result out.1); }
retry() { job='echo 1 >>result; echo 1 >out.1; '$job'; echo 2 >>result'; export job
  echo "for RUN in 1 2; do export RUN; $2; $CALL >>log & [ \$RUN = 2 ] || { until [ -e $G.waits ]; do sleep 0.05; done; kill \$!; }; wait \$!; rc=\$?; : >$G; done; exit \$rc" >../script
  $1 ../script; echo $? $(cat result out.1 log); }
sweep() { job='t=$(cat INPUT); echo $t a >OUT; [ $t != 2 ] || { : >$G.waits; until [ -e $G ]; do sleep 0.05; done; }; echo $t b $RUN >>OUT'; export job
  echo "set -e; for t in 1 2 3; do $2 echo \$t >INPUT; $CALL $1; mv OUT OUT.\$t; done" >../script
  RUN=1 setsid bash ../script & await '[ -e $G.waits ]'; pkill -s $! -xo lam; wait; : >$G; RUN=2 bash ../script; echo $? $(cat OUT.?); }
CALL='lam batch --files-exempt "gate*" bash -c "$job"'
store() { RUN=1 $1 lam batch --files-exempt 'gate*' bash -c "$job" & await '[ -e $G.waits ]'; kill $!; wait; }
`
	for name, c := range map[string][2]string{
		"script resets a result":      {`results "echo header >result; exec $CALL"`, "0 header 1 2 1\n"},
		"script empties a result":     {`results ": >result; exec $CALL"`, "0 1 2 1\n"},
		"script stamps a result":      {`results "echo run\${RUN-2} >result; exec $CALL"`, "0 run1 1 2 1\n"},
		"script appends again":        {`results "echo header >>result; sleep 0.1; $CALL; exit"`, "0 header 1 2 1\n"},
		"script removes results":      {`results "rm -f result out.*; timeout 50 $CALL; exit"`, "0 1 2 1\n"},
		"script begins the log anew":  {`results "rm -f log; echo header >>log; sleep 0.1; $CALL >>log; exit"; cat log`, "0 1 2 1\nheader\nfirst 1\nsecond\n"},
		"caller's log stays":          {`results "exec >>log; echo begun; sleep 0.1; $CALL >out; exit"; cat log`, "0 1 2 1\nbegun\nbegun\n"},
		"sweep":                       {`sweep`, "0 1 a 1 b 2 2 a 2 b 2 3 a 3 b 2\n"},
		"sweep with logs":             {`sweep '>log.$t'`, "0 1 a 1 b 2 2 a 2 b 1 3 a 3 b 2\n"},
		"sweep that skips":            {`sweep '' '[ -e OUT.$t ] && continue;'`, "0 1 a 1 b 1 2 a 2 b 2 3 a 3 b 2\n"},
		"sweep that skips, with logs": {`sweep '>log.$t' '[ -e OUT.$t ] && continue;'`, "0 1 a 1 b 1 2 a 2 b 1 3 a 3 b 2\n"},
		"caller holds a result":       {`results "exec 9>result; sleep 0.1; $CALL 9>&-; exit"`, "0 1 2 1\n"},
		"retry removes results":       {`retry bash 'rm -f result out.* log'`, "0 1 2 1 first 1 second\n"},
		"retry stamps a result":       {`retry sh 'echo run$RUN >result'`, "0 run1 1 2 1 first 1 second\n"},
		"loop resets a result":        {`job='echo 1 >>result; '$job'; echo 2 >>result'; echo header >result; store >out; : >$G; echo header >result; sleep 0.1; run >out; echo $? $(cat result)`, "0 header 1 2\n"},
		"owner compresses results":    {`results "echo header >result; $CALL; exit" 'gzip out.1; echo mine >>result; sleep 0.1; sed -i "s/echo header >result;//" ../script'; zcat out.1.gz`, "0 header 1 mine 2\n1\n"},
		"detached first":              {`store setsid >out; : >$G; run >out; cat out`, "first 1\nsecond\n"},
		"into a pipe":                 {`store setsid >out; : >$G; run | cat`, "first 1\nsecond\n"},
		"refused":                     {`store >out; echo mine >state; run >out; echo $?; cat out`, "65\nfirst 1\n"},
		"after a kill":                {`store >out; echo 'sh -c "kill -9 \$\$" || exit' >$G; run >out; echo $?; : >$G; RUN=3 run >out; cat out`, "137\nfirst 1\nsecond\n"},
		"after a failure":             {`store >out; echo 'exit 3' >$G; run >out; echo $?; : >$G; RUN=3 run >out; cat out`, "3\nfirst 3\nsecond\n"},
		"at its limit":                {`RUN=1 run --lam-max-time 2s >out; echo $?; : >$G; run --lam-max-time 1m >out; cat out`, "75\nfirst 1\nsecond\n"},
		"removed while stored":        {`store >out; rm -r .lam; : >$G; run; echo $?; run; echo $?; RUN=2 run --start-afresh; RUN=3 run`, "65\n65\nfirst 2\nsecond\nfirst 3\nsecond\n"},
		"git clean":                   {`git init -q ..; store >out; git -C .. clean -qxfd -e state -e err; : >$G; run; echo $?; RUN=2 run --start-afresh`, "65\nfirst 2\nsecond\n"},
		"images removed":              {`store >out; rm -r .lam/*/*/[0-9]*; : >$G; run; echo $?; RUN=2 run --start-afresh; echo $?`, "65\nfirst 2\nsecond\n0\n"},
		"cleaned":                     {`store >out; lam clean --remove --ended no-job >&2; : >$G; RUN=2 run`, "first 2\nsecond\n"},
		"removed while running":       {`tidied >out; : >$G; run >out; cat out`, "first 1\nsecond\n"},
		"removed beside a pipe":       {`tidied | cat >/dev/null; : >$G; run | cat`, "first 1\nsecond\n"},
		"removed beside a log": {`export job; export -f run await tidied; script() { setsid bash -c "echo header; $1 | cat >../result; :" >>../log 2>>../err; }
script tidied; : >$G; script run; cat ../log ../result`, "header\nheader\nfirst 1\nsecond\n"},
		"looks around": {`lam batch find . -mindepth 2; echo $?`, "0\n"},
		"without its own TMPDIR": {`mkdir ../4711; export PBS_JOBID=4711; job='echo >$TMPDIR/own; '$job
TMPDIR=${PWD%/*}/4711 RUN=1 setsid bash -c 'lam batch --files-exempt "gate*" bash -c "$0" & echo $! >$G.pid; wait' "$job" >out &
await '[ -e $G.waits ]'; kill $(cat $G.pid); await 'grep -q "submit it again" ../err'; kill $!; wait; rm -r ../4711
echo 'ls $TMPDIR | grep -v lam-' >$G; unset TMPDIR; setsid lam batch --files-exempt 'gate*' bash -c "$job" >out; cat out`, "first 1\nown\nsecond\n"},
		"like a message":       {`store >>out; crash 'cat out out >/dev/null; echo lam: 0.4' '>>out'; run >>out; echo $?; cat out`, "0\nfirst 1\nlam: 0.4\nsecond\n"},
		"log emptied":          {`store >>out; crash 'cp out saved; : >out' '>>out'; run >>out; echo $?; cat saved`, "0\nfirst 1\n"},
		"older log emptied":    {`echo old >out; store >>out; crash 'cp out saved; : >out' '>>out'; run >>out; echo $?; cat saved`, "65\nold\nfirst 1\n"},
		"renamed log replaced": {`store >out; crash 'mv out final' '>out'; echo mine >final; run >out; cat final; grep -rh mine .lampause.aside-*`, "first 1\nsecond\nmine\n"},
		"renamed beside a pipe": {`job='mv out final; test -f /dev/stdout || exit; '$job; { RUN=1 lam batch --lam-max-time 2s --files-exempt 'gate*' bash -c "$job" 2>&1 >out
: >$G; lam batch bash -c "$job" 2>&1 >out; } | cat >&2; cat final; ls`, "first 1\nsecond\nfinal\nstate\n"},
		"appended by a reader":  {`store >out; : >$G; run | tee -a out >/dev/null; cat out`, "first 1\nsecond\n"},
		"reader of labels":      {`label; piped 'tee -a out >/dev/null'`, "0\nold\nsrun: 1\nlam: 2\nslurmstepd: 3\n"},
		"reader of a reader":    {`label; piped 'tee >(cat >>out) >/dev/null'`, "0\nold\nsrun: 1\nlam: 2\nslurmstepd: 3\n"},
		"reader that labels":    {`piped 'sed -u "s/^/lam: /" >>out'`, "70\nold\nlam: first 1\nlam: first 1\nlam: second\n"},
		"reader opens late":     {`piped '{ read l; exec >>out; echo $l; cat; }'`, "70\nold\nfirst 1\nfirst 1\nsecond\n"},
		"reader opens per line": {`piped 'while read l; do echo "at 9: $l" >>out; done'`, "70\nold\nat 9: first 1\nat 9: first 1\nat 9: second\n"},
		"reader overwrites":     {`piped '{ read l; exec >out; echo $l; cat; }'`, "0\nfirst 1\nsecond\n"},
		"reader after a log":    {`echo old >out; store >>out; : >$G; run | cat >>out; echo ${PIPESTATUS[0]}`, "70\n"},
		"reader of a new log":   {`echo old >new; store >>out; : >$G; run | cat >>new; echo ${PIPESTATUS[0]}; cat new`, "0\nold\nfirst 1\nsecond\n"},
		"reader of errors":      {`echo old >out; job="exec >&2; $job"; store 2>&1 >/dev/null | cat >>out; : >$G; run 2>&1 >/dev/null | cat >>out; echo ${PIPESTATUS[0]}; grep -v ^lam: out`, "0\nold\nfirst 1\nsecond\n"},
		"reader of notices":     {`{ store; echo srun: aborted; } 2>&1 | cat >>out; : >$G; run 2>&1 | cat >>out; echo ${PIPESTATUS[0]}; grep -v ^lam: out`, "0\nfirst 1\nsecond\n"},
		"in a repository":       {`git init -q ..; store >out; git status --porcelain -uall`, "?? err\n?? gate.waits\n?? job/out\n?? job/state\n"},
		"input killed with it": {`line='(until [ -e $G ]; do sleep 0.05; done; echo late) | lam batch sh -c ": >waits; cat; until [ -e $G ]; do sleep 0.05; done"'
setsid bash -c "trap : TERM; $line" >out & await '[ -e waits ]'; kill -- -$!; wait; : >$G; bash -c "$line" >out; cat out`, "late\n"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			// lam restores the output of its session's leader, which must not be the log of the tests.
			cmd := exec.CommandContext(ctx, "bash", "-c", `bash -c "$@"; exit`, "leader", "PATH=$0:$PATH; exec 2>err; "+prelude+c[0], bin)
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
			cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
			cmd.Env = append(os.Environ(), "LAM_BATCH_INDEX="+t.TempDir())
			cmd.Dir, cmd.WaitDelay = t.TempDir(), time.Second
			if out, err := cmd.Output(); err != nil || string(out) != c[1] {
				said, _ := os.ReadFile(cmd.Dir + "/err")
				t.Errorf("%q, want %q: %v\n%s", out, c[1], err, said)
			}
		})
	}
}
