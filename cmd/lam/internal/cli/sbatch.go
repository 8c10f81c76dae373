package cli

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/catalog"
	"github.com/lampause/lampause/cmd/lam/internal/script"
	"github.com/lampause/lampause/cmd/lam/internal/slurm"
	"github.com/lampause/lampause/cmd/lam/internal/solo"
	"github.com/lampause/lampause/cmd/lam/internal/system"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/internal/cmdline/fileflags"
	"github.com/lampause/lampause/internal/state/helper"
	"github.com/lampause/lampause/job"
)

const sbatchLong = `Submit a batch script to Slurm so that it survives time limits, preemption and the loss
of nodes. Write lam sbatch in place of sbatch, and leave the script as it is:

  lam sbatch --time=24:00:00 job.sh input.dat

The script is checkpointed with everything it runs, periodically and before the time
limit. The job is then requeued, and the script continues where it was. See docs/slurm.md.
It is submitted with --requeue, which overrides --no-requeue. "lam jobs" lists it.

All options but those below go to sbatch, and the output and exit status are sbatch's.
Variables preset the options below: LAM_BATCH_INTERVAL=30m means --lam-interval=30m.`

func newSbatch(a *App) *cobra.Command {
	var o batchOptions
	own := o.scriptFlags()
	cmd := &cobra.Command{
		Use:                   "sbatch [OPTIONS] [SCRIPT [ARG]...]",
		Short:                 "Submit a batch script that outlives time limits and nodes",
		Long:                  sbatchLong,
		DisableFlagParsing:    true, // most of them are sbatch's
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := script.Parse(args, own, func(name, next string) bool { return script.SiteFlag(cmd.Context(), name, next) })
			if err == nil && script.Wrapped() {
				return passExit(script.PassOn(cmd.Context(), c))
			}
			if slices.Contains(c.Options, "-h") || slices.Contains(c.Options, "--help") {
				return cmd.Help()
			}
			if err != nil {
				return cmdline.Usage("%v", err)
			}
			if err := a.parseScriptFlags(cmd, &o, own, c.Own); err != nil {
				return err
			}
			if err := o.fabric.checkSettings(cmd.Context()); err != nil {
				return err
			}
			if o.spares > 0 { // otherwise Slurm ends the job with its first node
				c.Options = append([]string{"--no-kill"}, c.Options...)
			}
			s := script.Submission{Command: c, Stdin: a.Stdin, Stdout: a.Stdout, Stderr: a.Stderr, Dir: o.dir}
			s.Warn = func(text string) { a.Note("%s", text) }
			if s.Lam, err = os.Executable(); err != nil {
				return err
			}
			if s.Settings, err = a.submittedSettings(&o); err != nil {
				return err
			}
			s.Accepted = accepted(cmd.Context(), a, &o, &s)
			if c.CountsTasks() {
				s.Settings.Variables = append(s.Settings.Variables, slurm.CountedVariable+"=1")
			}
			return passExit(s.Run(cmd.Context()))
		},
	}
	cmd.Flags().AddFlagSet(own) // for the help text
	return cmd
}

// submittedSettings returns the options in a form that holds in any directory and environment.
func (a *App) submittedSettings(o *batchOptions) (s script.Settings, err error) {
	if o.dir != "" {
		if o.dir, err = filepath.Abs(o.dir); err != nil {
			return s, err
		}
	}
	s.Flags, s.Variables = o.args(), []string{catalog.IndexOf(a.Env.Get).Variable()}
	for _, key := range append(system.ScriptVariables(), "LAM_STATE_DIR", "LAM_RUNTIME_DIR", "LAM_NO_SPARE", helper.Variable) {
		if value := os.Getenv(key); value != "" && (key != "LAM_BATCH_JOB" || !script.Inside(os.Getenv)) {
			s.Variables = append(s.Variables, key+"="+value)
		}
	}
	return s, nil
}

// args returns the flags that were given to a whole script, or preset.
func (o *batchOptions) args() []string {
	args := append(fileflags.ScopeArgs(o.scope), fileflags.ChoiceArgs(o.onConflict)...)
	o.flags.Visit(func(f *pflag.Flag) {
		if value := f.Value.String(); value != "" { // those of fileflags have none
			args = append(args, "--"+f.Name+"="+value)
		}
	})
	return args
}

// passExit ends with the status of a command that has printed its own error.
func passExit(err error) error {
	var exit *exec.ExitError
	switch {
	case errors.As(err, &exit):
		return cmdline.Ended(solo.ExitCode(unix.WaitStatus(exit.Sys().(syscall.WaitStatus))))
	case errors.Is(err, exec.ErrNotFound):
		return cmdline.WithExit(job.ExitConfig, err)
	}
	return err
}
