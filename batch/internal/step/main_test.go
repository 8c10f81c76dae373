package step_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/batch/internal/step"
)

// TestMain lets the test binary stand in for lam.
func TestMain(m *testing.M) {
	if step.Handles(os.Args) {
		os.Exit(step.Main(context.Background(), os.Args))
	}
	os.Exit(m.Run())
}

// TestOnOneNode has the cases that Slurm cannot be asked about, as it hangs or has no such feature.
func TestOnOneNode(t *testing.T) {
	self, err := os.Executable()
	check(t, err)
	bin := t.TempDir()
	for _, name := range step.Names() {
		check(t, os.Symlink(self, filepath.Join(bin, name)))
	}
	for name, c := range map[string]struct{ script, want string }{
		"input per task":  {`echo a >in0; echo b >in1; srun -n2 -l -i in%t cat | sort`, "0: a\n1: b\n0\n"},
		"output of one":   {`echo "<$(srun -n2 -o1 printenv SLURM_PROCID)>"`, "<1>\n0\n"},
		"full disk":       {`srun echo a >/dev/full`, "no space left on device\n1\n"},
		"no output file":  {`mkdir out1; srun -n2 -o out%t sleep 600`, "out1: is a directory\n1\n"},
		"never fits":      {`srun -n3 true`, "do not fit on 1 of its nodes\n1\n"},
		"tuning":          {`srun --cpu-freq=high echo a`, "--cpu-freq has no effect under lampause\na\n0\n"},
		"our variables":   {`A=1 UCX_TLS=tcp srun --export=NONE /bin/sh -c 'echo [$A$UCX_TLS]'`, "[tcp]\n0\n"},
		"signal to tasks": {`mkfifo up; srun sh -c 'echo >up; exec sleep 600' & read <up; kill -55 $!; wait $!`, "task 0: Terminated\n143\n"},
		"killed srun":     {`mkfifo up; srun sh -c 'setsid sleep 600 >up' & exec <up; kill -9 $!; cat; wait; srun -n2 printenv SLURM_STEP_ID`, "1\n1\n0\n"},
		"copy onto self":  {`echo text >f; sbcast -f f f && cat f && ls`, "text\nf\n0\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			cmd := exec.CommandContext(ctx, "bash", "-c", c.script+"; echo $?")
			cmd.Dir, cmd.WaitDelay = t.TempDir(), time.Minute
			cmd.Env = []string{
				"PATH=" + bin + ":" + os.Getenv("PATH"), step.DirVariable + "=" + t.TempDir(), "GORACE=atexit_sleep_ms=0", "GOCOVERDIR=" + t.TempDir(),
				"SLURM_JOB_ID=7", "SLURM_JOB_NODELIST=n1", "SLURM_JOB_CPUS_PER_NODE=2",
			}
			if out, err := cmd.CombinedOutput(); err != nil || !strings.HasSuffix(string(out), c.want) {
				t.Errorf("%v: got %q, want %q at its end", err, out, c.want)
			}
		})
	}
}
