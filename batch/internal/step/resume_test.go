package step_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// TestStepsAreResumed stores a script with running and waiting steps, unread input and half a line of output.
func TestStepsAreResumed(t *testing.T) {
	tier.Engine(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	bin, dir := t.TempDir(), t.TempDir()
	check(t, progtest.Programs(ctx, "../../..", bin))
	log, err := os.Create(filepath.Join(bin, "log"))
	check(t, err)
	defer log.Close()
	defer func() { t.Log(readFile(t, log.Name())) }()
	start := func() *exec.Cmd {
		cmd := exec.CommandContext(ctx, bin+"/lam", "batch", "--requeue", "touch "+bin+"/go", "bash", "-c", readFile(t, "testdata/resume.sh"))
		cmd.Env = append(os.Environ(), "LAM_BATCH_JOB=job-steps", "LAM_BATCH_INDEX=off", "PATH="+bin+":"+os.Getenv("PATH"), "GO="+bin+"/go")
		cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = dir, log, log, &syscall.SysProcAttr{Setsid: true}
		check(t, cmd.Start())
		return cmd
	}
	await := func(path string) {
		for _, err := os.Stat(path); err != nil; _, err = os.Stat(path) {
			if !wait.Sleep(ctx, 20*time.Millisecond) {
				t.Fatal(err)
			}
		}
	}
	first := start()
	await(dir + "/ready")
	check(t, first.Process.Signal(syscall.SIGTERM))
	await(bin + "/go")
	_, _ = first.Process.Kill(), first.Wait() // as the batch system would
	check(t, start().Wait())

	const want = `0: half a line 2052179976 588895
1: half a line 2052179976 588895
before
after
srun: error: n1: task 0: Exited with exit code 3
status 3
step 2
step 3
`
	if got := readFile(t, dir+"/result"); got != want || !strings.Contains(readFile(t, log.Name()), "from checkpoint") {
		t.Errorf("got\n%swant, after a restart,\n%s", got, want)
	}
}
