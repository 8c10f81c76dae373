package commands

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/call"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/slurmjob"
	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/job"
)

const srunLong = `Run a program of a Slurm job so that it survives time limits and preemption. Write
lam srun in place of srun, or before the program:

  #!/bin/bash
  #SBATCH --time=24:00:00
  lam srun ./simulate input.dat

The program is checkpointed periodically and before the time limit. The job is then
requeued, and the program resumes when the script reaches this line again. On several
nodes it also survives the loss of a node. See docs/lam-srun.md.

Options of srun:
They keep their meaning, on one node and on several. docs/srun.md lists those that are
refused or have no effect.

Changed files:
If somebody changed the program's files between two runs, the command lists them and
ends with 65, without a requeue. Submit the script again with the LAM_BATCH_JOB that the
message names, and --keep-changed, --set-aside-changed or --start-afresh.`

func newSrun(in *cmdline.Invocation) *cobra.Command {
	r := &runner{Invocation: in}
	own := pflag.NewFlagSet("lam srun", pflag.ContinueOnError)
	r.opts.common(own)
	own.IntVar(&r.opts.spares, "lam-spares", 0, "number of the job's nodes to keep as spares")
	own.StringVar(&r.opts.ports, "lam-ports", cmdline.SharedPorts, "on several nodes, each program takes four free TCP and UDP ports from `FIRST-LAST`")
	cmdline.IgnoreNetworkFlags(own, "lam-network", "lam-promotion")
	r.opts.fabric.addTo(own)
	r.opts.mpiLibrary.addTo(own)
	cmd := &cobra.Command{
		Use:                "srun [OPTIONS] PROGRAM [ARG]...",
		Short:              "Run a program that outlives the time limit of its Slurm job",
		Long:               srunLong,
		DisableFlagParsing: true, // most of them are srun's
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || args[0] == "-h" || args[0] == "--help" {
				return cmd.Help()
			}
			c, err := slurmjob.ParseSrun(args)
			if err == nil {
				err = own.Parse(c.Own)
			}
			if err != nil {
				return cmdline.Usage("%v", err)
			}
			if err := applyPresets(r.Settings, own); err != nil {
				return err
			}
			if err := r.opts.checkLibrary(r.Env.Get); err != nil {
				return err
			}
			return r.srun(context.WithoutCancel(cmd.Context()), c, args)
		},
	}
	cmd.Flags().AddFlagSet(own) // for the help text
	cmd.DisableFlagsInUseLine = true
	return cmd
}

// throughStep runs a program by a step, whose command line gets the name of the socket where
// it finds our standard streams.
func (r *runner) throughStep(ctx context.Context, line func(offer string) []string) error {
	script := os.Getppid()
	signals := solo.TakeSignals()
	defer signal.Stop(signals)
	offer, err := call.NewOffer(ctx, streams.Stdio{os.Stdin, os.Stdout, os.Stderr}, slurm.ScriptOutputs(r.Env.Get))
	if err != nil {
		return err
	}
	args := line(offer.Name)
	step := exec.CommandContext(ctx, args[0], args[1:]...)
	step.Stdout, step.Stderr = os.Stdout, os.Stderr
	step.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // a signal to it would kill the step
	if err := step.Start(); err != nil {
		return err
	}
	end := make(chan error, 1)
	go func() { end <- step.Wait() }()
	for {
		select {
		case s := <-signals:
			if no, ok := s.(unix.Signal); ok {
				offer.Signal(no)
			}
			continue
		case err = <-end:
		}
		break
	}
	return r.outcome(ctx, offer, script, err)
}

// outcome turns the end of a step into ours. The script goes on only when its program
// has ended.
func (r *runner) outcome(ctx context.Context, offer *call.Offer, script int, err error) error {
	results, missing := offer.Close()
	code, saved := 0, false
	for _, result := range results {
		if result.Stop {
			return stopScript(ctx, result.Code)
		}
		code, saved = max(code, result.Code), saved || result.Saved
	}
	var exit *exec.ExitError
	if errors.As(err, &exit) && len(results) == 0 {
		code = max(exit.ExitCode(), 1)
	} else if err != nil && exit == nil {
		return fmt.Errorf("srun: %w", err)
	}
	if !saved && (missing > 0 || len(results) == 0) { // killed, as for lack of memory, or never begun
		var rerr error
		if saved, rerr = r.rescue(ctx); rerr != nil {
			r.Note("%v", rerr)
		}
	}
	if saved {
		awaitEnd(script)
		return cmdline.WithExit(job.ExitCheckpoint, nil)
	}
	return cmdline.Ended(code)
}

// rescue has the job run again when one of its programs is stored and does not run.
func (r *runner) rescue(ctx context.Context) (bool, error) {
	system, err := r.opts.batchSystem(ctx, r.Env.Get)
	if err != nil {
		return false, err
	}
	wd, err := os.Getwd()
	if err != nil {
		return false, err
	}
	dir, err := r.directory(system, wd)
	if err != nil {
		return false, err
	}
	return ledger.Rescue(ctx, system, dir, false)
}
