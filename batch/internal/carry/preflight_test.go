package carry_test

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// unrestorable is a shell command after which a checkpoint succeeds, and only a restore fails.
const unrestorable = "exec 8</dev/null 9</proc/$$/fdinfo/8"

// scriptJob returns a job whose program runs before, waits for the gate "end", and runs after.
func scriptJob(t *testing.T, before, after string) *gatedJob {
	t.Parallel()
	j := newGatedJob(t, "./prog", nil, os.O_TRUNC)
	text := "#!/bin/sh\n" + before + "\nmkdir $1/reached; until [ -e $1/open.end ]; do sleep 0.05; done\n" + after
	formattest.Must(t, os.WriteFile(j.top+"/work/prog", []byte(text), 0o644))
	return j
}

func TestSafeCheckpoints(t *testing.T) {
	tier.Engine(t)
	bin := publicDir(t)
	install(t, bin)
	lam := bin + "/lam"
	const committed = "work/.lam/*/*/*/COMMITTED"
	t.Run("preflight passes", func(t *testing.T) {
		j := scriptJob(t, "echo a >$TMPDIR/a", "cat $TMPDIR/a")
		run := j.start("sh", "-c", `exec "$@" 2>../said`, "sh", lam, "batch", "--preflight", "sh")
		j.await(run, committed)
		j.awaitText(run, "said", "was taken and rebuilt")
		j.open("end")
		formattest.Must(t, <-run)
		wantOutput(t, j.top+"/out", "a\n")
	})
	for want, fault := range map[string]string{"trial restore failed": unrestorable, "descriptor 9": "exec 9</proc/1/task/1/stat"} {
		t.Run(want, func(t *testing.T) {
			j := scriptJob(t, fault, "")
			err := <-j.start(lam, "batch", "--preflight", "--requeue", "touch ../again", "sh")
			if j.cmd.ProcessState.ExitCode() != job.ExitUsage || !strings.Contains(j.stderr.String(), want) {
				t.Errorf("want status 64 and %q: %v", want, err)
			}
			if left := append(j.glob(committed), j.glob("again")...); len(left) > 0 {
				t.Errorf("left: %q", left)
			}
		})
	}
	t.Run("large temporary files", func(t *testing.T) {
		j := scriptJob(t, "exec 5>$1/scratch; head -c 70000000 /dev/zero | tee $TMPDIR/a >&5", "cat $TMPDIR/a $1/scratch | wc -c")
		run := j.start(lam, "batch", "sh")
		j.await(run, "reached")
		formattest.Must(t, syscall.Kill(-j.cmd.Process.Pid, syscall.SIGTERM))
		if err := <-run; len(j.glob(committed)) == 0 {
			t.Fatalf("not checkpointed: %v", err)
		}
		formattest.Must(t, os.Remove(j.top+"/scratch")) // as on another node
		j.open("end")
		formattest.Must(t, <-j.start(lam, "batch", "sh"))
		wantOutput(t, j.top+"/out", "140000000\n")
	})
}

// awaitText waits until the run has written text to a file.
func (j *gatedJob) awaitText(run <-chan error, name, text string) {
	j.t.Helper()
	for {
		got, _ := os.ReadFile(j.top + "/" + name)
		if strings.Contains(string(got), text) {
			return
		}
		select {
		case err := <-run:
			j.t.Fatalf("the run ended without %q: %v\n%s", text, err, got)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// failsPreflight: on one node and on two, the script goes on with status 64, and the job is not requeued.
func failsPreflight(t *testing.T, c *slurmtest.Cluster) {
	nodes := tier.Names(t, 1, "1", "2")
	id := c.Submit(`#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1 --mem=1000
for n in `+strings.Join(nodes, " ")+`; do lam srun -N$n -n$n --lam-name=$n --preflight sh -c '`+unrestorable+`; exec sleep 1000'; echo end $?; done
`, "--output=out")
	if said := says(t, c, id, "COMPLETED"); strings.Count(said, "end 64\n") != len(nodes) || strings.Count(said, "trial restore failed") < len(nodes) {
		t.Errorf("output:\n%s", said)
	}
}
