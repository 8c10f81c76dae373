package commands

import (
	"errors"
	"os"
	"os/exec"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/base/usertext"
)

const batchLong = `Run a program on one node so that it survives the time limit of its batch job. It is
checkpointed periodically and before the limit, and resumes in the job's next run.

Slurm, Grid Engine, PBS, LSF and HTCondor are recognised; see docs/schedulers.md. --signal,
--grace, --requeue and --time-left describe other systems, and overrule the last four.
Jobs are identified by PBS_JOBID, LSB_JOBID, JOB_ID, OAR_JOB_ID or COBALT_JOBID, or by
LAM_BATCH_JOB.

Outside a batch job, SIGTERM checkpoints the program and ends the command with 75. Run
the same command again to resume. As long as that checkpoint fails, the program runs on
and lam tries again; SIGKILL ends both.`

func newBatch(in *cmdline.Invocation) *cobra.Command {
	r := &runner{Invocation: in}
	var settings []string
	cmd := &cobra.Command{
		Use:   "batch [flags] PROGRAM [ARG]...",
		Short: "Run a program that outlives the time limit of its job",
		Long:  batchLong,
		Args:  programArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			if script.Inside(os.Getenv) { // it is protected already
				return script.Execute(args)
			}
			r.Env.Get = withSettings(r.Env.Get, settings)
			if err := applyPresets(r.Settings, cmd.Flags()); err != nil {
				return err
			}
			if _, err := exec.LookPath(args[0]); errors.Is(err, exec.ErrNotFound) { // a step may have no PATH
				args[0] = system.Locate(args[0], r.Env.Get)
			}
			return r.batch(cmd.Context(), args)
		},
	}
	f := cmd.Flags()
	f.SetInterspersed(false)
	r.opts.common(f)
	r.opts.addSchedulerFlags(f)
	f.StringSliceVar(&r.opts.signals, "signal", []string{"TERM", "USR1", "USR2", "XCPU"}, "signals that the batch system sends before it ends a run")
	f.StringVar(&r.opts.system.Requeue, "requeue", "", "shell `COMMAND` that requeues the job; docs/schedulers.md has an example")
	f.StringVar(&r.opts.system.TimeLeft, "time-left", "", "the time limit as [[H:]M:]S, or a shell `COMMAND` that prints the time left")
	f.Var(usertext.DurationFlag(&r.opts.system.Grace, 10*time.Second), "grace", "time from the signal to the end")
	f.StringArrayVar(&settings, scriptFlag, nil, "`NAME=VALUE` of the batch script, for lam itself")
	_ = f.MarkHidden(scriptFlag) //nolint:errcheck // the flag exists
	return cmd
}

func programArg(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return cmdline.Usage("missing PROGRAM: %s PROGRAM [ARG]...", cmd.CommandPath())
	}
	return nil
}
