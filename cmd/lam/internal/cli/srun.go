package cli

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

	"github.com/lampause/lampause/cmd/lam/internal/ledger"
	"github.com/lampause/lampause/cmd/lam/internal/rerun"
	"github.com/lampause/lampause/cmd/lam/internal/slurm"
	"github.com/lampause/lampause/cmd/lam/internal/solo"
	"github.com/lampause/lampause/cmd/lam/internal/streams"
	"github.com/lampause/lampause/cmd/lam/internal/system"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/hosts"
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

func newSrun(a *App) *cobra.Command {
	var o batchOptions
	own := pflag.NewFlagSet("lam srun", pflag.ContinueOnError)
	o.common(own)
	own.IntVar(&o.spares, "lam-spares", 0, "number of the job's nodes to keep as spares")
	own.StringVar(&o.ports, "lam-ports", cmdline.SharedPorts, "on several nodes, each program takes four free TCP and UDP ports from `FIRST-LAST`")
	o.promotion.addTo(own)
	o.fabric.addTo(own)
	o.mpiLibrary.addTo(own)
	cmd := &cobra.Command{
		Use:                "srun [OPTIONS] PROGRAM [ARG]...",
		Short:              "Run a program that outlives the time limit of its Slurm job",
		Long:               srunLong,
		DisableFlagParsing: true, // most of them are srun's
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || args[0] == "-h" || args[0] == "--help" {
				return cmd.Help()
			}
			c, err := rerun.ParseSrun(args)
			if err == nil {
				err = own.Parse(c.Own)
			}
			if err != nil {
				return cmdline.Usage("%v", err)
			}
			if err := a.presets(own); err != nil {
				return err
			}
			if err := o.checkLibrary(a.Env.Get); err != nil {
				return err
			}
			return a.srun(context.WithoutCancel(cmd.Context()), &o, c, args)
		},
	}
	cmd.Flags().AddFlagSet(own) // for the help text
	cmd.DisableFlagsInUseLine = true
	return cmd
}

func (a *App) allocation() *slurm.Allocation {
	return &slurm.Allocation{Env: a.Env, Note: a.Note, Process: a.Process}
}

// throughStep runs a program by a step, whose command line gets the name of the socket where
// it finds our standard streams.
func (a *App) throughStep(ctx context.Context, o *batchOptions, line func(offer string) []string) error {
	script := os.Getppid()
	signals := solo.TakeSignals()
	defer signal.Stop(signals)
	offer, err := rerun.NewOffer(ctx, streams.Stdio{os.Stdin, os.Stdout, os.Stderr}, system.ScriptOutputs(a.Env.Get))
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
	return a.outcome(ctx, o, offer, script, err)
}

// outcome turns the end of a step into ours. The script goes on only when its program
// has ended.
func (a *App) outcome(ctx context.Context, o *batchOptions, offer *rerun.Offer, script int, err error) error {
	results, missing := offer.Close()
	code, saved := 0, false
	for _, r := range results {
		if r.Stop {
			return stopScript(ctx, r.Code)
		}
		code, saved = max(code, r.Code), saved || r.Saved
	}
	var exit *exec.ExitError
	if errors.As(err, &exit) && len(results) == 0 {
		code = max(exit.ExitCode(), 1)
	} else if err != nil && exit == nil {
		return fmt.Errorf("srun: %w", err)
	}
	if !saved && (missing > 0 || len(results) == 0) { // killed, as for lack of memory, or never begun
		var rerr error
		if saved, rerr = a.rescue(ctx, o); rerr != nil {
			a.Note("%v", rerr)
		}
	}
	if saved {
		awaitEnd(script)
		return cmdline.WithExit(job.ExitCheckpoint, nil)
	}
	return cmdline.Ended(code)
}

// rescue has the job run again when one of its programs is stored and does not run.
func (a *App) rescue(ctx context.Context, o *batchOptions) (bool, error) {
	system, err := o.batchSystem(ctx, a.Env.Get)
	if err != nil {
		return false, err
	}
	wd, err := os.Getwd()
	if err != nil {
		return false, err
	}
	dir, err := o.directory(system, wd)
	if err != nil {
		return false, err
	}
	return ledger.Rescue(ctx, system, dir, false)
}

// newHeir is the command that a node of lam srun runs when lam srun is gone before its program has ended.
func newHeir(a *App) *cobra.Command {
	var requeue, noMajority bool
	cmd := &cobra.Command{
		Use: "heir NODE OUTPUT MESSAGES STORED [" + hosts.Leaving + "]", Hidden: true, Args: cobra.RangeArgs(4, 5),
		Short: "Follow the program of a lam srun that is gone to its end",
		RunE: func(cmd *cobra.Command, args []string) error {
			h := slurm.Heir{Allocation: a.allocation(), Script: job.NodeID(args[0]), Output: args[1], Dir: args[3]}
			if noMajority {
				return h.NoMajority(cmd.Context())
			}
			said, err := h.Create(args[2], os.O_APPEND)
			if err != nil {
				return err
			}
			defer func() { _ = said.Close() }()
			a.Stderr = said
			if h.Client, err = a.Client(); err != nil {
				return err
			}
			h.Client.Old = false
			if requeue {
				return h.Requeue(cmd.Context(), len(args) == 5)
			}
			return h.Run(cmd.Context(), len(args) == 5)
		},
	}
	cmd.Flags().BoolVar(&requeue, "requeue", false, "the program is the batch script: store it and requeue the job")
	cmd.Flags().BoolVar(&noMajority, "no-majority", false, "the cluster does not answer: requeue the job if Slurm has lost NODE")
	return cmd
}
