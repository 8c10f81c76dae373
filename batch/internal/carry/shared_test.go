package carry_test

import (
	"context"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/lampause/lampause/test/tier"
)

// TestLogSharedOutsideOfSlurm resumes a script whose output another job appends to.
func TestLogSharedOutsideOfSlurm(t *testing.T) {
	tier.Engine(t)
	bin := t.TempDir()
	install(t, bin)
	const prelude = `mkdir job; cd job; log=../log
echo 'for i in 1 2; do echo a$i; : >../gate$i.waits; until [ -e ../gate$i ]; do sleep 0.05; done; done; echo a3' >../program
call() { sh -c 'echo $$ >../pid; exec lam batch --files-exempt "gate*" sh ../program'; }; export -f call
run() { setsid -w bash -o pipefail -c "echo \$\$ >../leader; $script" >>$log; }
await() { until eval "$1"; do sleep 0.05; done; }
stop() {
	run & await '[ -e ../gate1.waits ]'; kill $(cat ../pid); await 'grep -q "goes on from there\|submit it again" ../err'
	[ -z "$PBS_JOBID" ] || kill -9 -$(cat ../leader) # lam waits for the batch system to end the job
	wait; : >../gate1
}
crash() { stop; run & await '[ -e ../gate2.waits ]'; sleep 1; kill -9 $(cat ../pid); wait; sleep 1; }
other() { echo b >>$log; }
end() { : >../gate2; run; echo $? $(cat $log); }
`
	const pbs = "export PBS_JOBID=4711.server; "
	for name, c := range map[string][2]string{
		"stop":                    {pbs + `script=call; stop; other; end`, "0 a1 b a2 a3"},
		"stop, no id":             {`script=call; stop; other; end`, "0 a1 b a2 a3"},
		"stop, script prints":     {pbs + `script='echo head; call'; other; stop; echo a1 >>$log; end`, "0 b head a1 a1 a2 a3"},
		"stop, script differs":    {pbs + `script='ls ../gate1 || echo head; call'; stop; end`, "70 head a1 ../gate1 a2 a3"},
		"stop, errors piped":      {`script='{ call 2>&1 >&3 3>&- | cat >&2 3>&-; } 3>&1'; stop; other; end`, "0 a1 b a2 a3"},
		"stop, errors piped, id":  {pbs + `script='{ call 2>&1 >&3 3>&- | cat >&2 3>&-; } 3>&1'; stop; other; end`, "0 a1 b a2 a3"},
		"stop, pipe":              {`script='call | cat'; stop; other; end`, "70 a1 b a1 a2 a3"},
		"stop, pipe, same line":   {`script='call | cat'; stop; echo a1 >>$log; end`, "70 a1 a1 a1 a2 a3"},
		"stop, pipe to elsewhere": {`script='call | cat >../own'; stop; other; end`, "0 b"},
		"crash":                   {pbs + `script=call; crash; other; end`, "70 a1 a2 b a2 a3"},
		"crash, alone":            {pbs + `script='echo head; call'; crash; end`, "0 head a1 a2 a3"},
		"crash, alone, pipe":      {pbs + `script='echo head; call | cat'; crash; end`, "0 head a1 a2 a3"},
		"crash, id in the name":   {pbs + `log=../job.o4711; script='call; s=$?; echo end; exit $s'; crash; end`, "0 a1 a2 a3 end"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			cmd := exec.CommandContext(ctx, "bash", "-c", "PATH=$0:$PATH; exec 2>err; "+prelude+c[0], bin)
			cmd.Env = append(os.Environ(), "LAM_BATCH_INDEX="+t.TempDir())
			cmd.Dir, cmd.WaitDelay = t.TempDir(), time.Second
			if out, err := cmd.Output(); err != nil || string(out) != c[1]+"\n" {
				said, _ := os.ReadFile(cmd.Dir + "/err")
				t.Errorf("%q, want %q: %v\n%s", out, c[1], err, said)
			}
		})
	}
}
