package slurm

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/wait"
)

// relayTask prints the names of its signals until its input ends. It exits at SIGTERM, so that it does not
// delay the end of the job.
const relayTask = `for s in HUP INT QUIT USR1 USR2 ALRM URG XCPU; do trap "echo $s; got=1" $s; done
trap 'echo TERM; exit 0' TERM
while got=; read x || [ "$got" ]; do :; done`

// RelayStepSignals keeps an idle step in the job, and sends its signals to signals until ctx ends. Slurm
// knows nothing of a protected script's steps, but only steps get the signals of scancel --signal and the
// notice that the grace time of a preemption has begun.
func (s *Job) RelayStepSignals(ctx context.Context, signals chan<- os.Signal) {
	pause := time.Second // a short script ends without a step
	for wait.Sleep(ctx, pause) && s.runRelay(ctx, signals) == nil {
		pause = time.Minute // after SIGTERM the run usually ends
	}
}

func (s *Job) runRelay(ctx context.Context, signals chan<- os.Signal) error {
	cmd := exec.CommandContext(ctx, system.Locate("srun", s.Getenv), "--job-name=lam", "--overlap", "--nodes=1", "--ntasks=1", "--mem=0",
		"--no-kill", "--cpu-bind=none", "--mpi=none", "--nodelist="+s.Getenv("SLURMD_NODENAME"), "/bin/sh", "-c", relayTask)
	cmd.Env = slices.DeleteFunc(s.clientEnv(), func(v string) bool { // they hold options for the user's steps
		key, _, _ := strings.Cut(v, "=")
		return (strings.HasPrefix(key, "SLURM_") || strings.HasPrefix(key, "SRUN_")) &&
			!slices.Contains(append(clientVariables(), "SLURM_JOB_ID", "SLURM_JWT"), key)
	})
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Cancel, cmd.WaitDelay = in.Close, system.TryAgain
	if err := cmd.Start(); err != nil {
		return err
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		select {
		case signals <- system.ForSteps(unix.SignalNum("SIG" + lines.Text())): // 0 for what a site's prolog prints
		case <-ctx.Done():
		}
	}
	return cmd.Wait()
}
