package commands

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/cmdline/progress"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/helper"
)

const sbatchLong = `Submit a batch script to Slurm so that it survives time limits, preemption and the loss
of nodes. Write lam sbatch in place of sbatch, and leave the script as it is:

  lam sbatch --time=24:00:00 job.sh input.dat

The script is checkpointed with everything it runs, periodically and before the time
limit. The job is then requeued, and the script continues where it was. See docs/guide/slurm.md.
It is submitted with --requeue, which overrides --no-requeue. "lam jobs" lists it.

All options but those below go to sbatch, and the output and exit status are sbatch's.
Variables preset the options below: LAM_BATCH_INTERVAL=30m means --lam-interval=30m.`

func newSbatch(in *cmdline.Invocation) *cobra.Command {
	return newSubmitCommand(in, "sbatch", "[SCRIPT [ARG]...]", "Submit a batch script that outlives time limits and nodes", sbatchLong)
}

// submit checks lam's part of a command line, whose flags are own, and submits the job.
func (o *options) submit(cmd *cobra.Command, in *cmdline.Invocation, own *pflag.FlagSet, s *script.Submission) (err error) {
	if err := o.parseScriptFlags(cmd, in.Settings, own, s.Own); err != nil {
		return err
	}
	if err := o.fabric.checkSettings(cmd.Context()); err != nil {
		return err
	}
	s.Spares = o.spares > 0
	s.Client, s.Stdin, s.Stdout, s.Stderr, s.Dir = system.NewClient(in.Env.Get, s.Scheduler), in.Stdin, in.Stdout, in.Stderr, o.dir
	s.Warn = func(text string) { in.Note("%s", text) }
	if s.Lam, err = os.Executable(); err != nil {
		return err
	}
	if s.Settings, err = o.submittedSettings(in.Env.Get); err != nil {
		return err
	}
	s.Accepted = accepted(cmd.Context(), in, o, s)
	return passExit(s.Run(cmd.Context()))
}

// submittedSettings returns the options in a form that holds in any directory and environment.
func (o *options) submittedSettings(getenv func(string) string) (s script.Settings, err error) {
	if o.dir != "" {
		if o.dir, err = filepath.Abs(o.dir); err != nil {
			return s, err
		}
	}
	s.Flags, s.Variables = o.args(), []string{catalog.IndexOf(getenv).Variable()}
	for _, key := range append(slurm.ScriptVariables(), "LAM_STATE_DIR", "LAM_RUNTIME_DIR", "LAM_NO_SPARE", helper.Variable) {
		if value := os.Getenv(key); value != "" && (key != "LAM_BATCH_JOB" || !script.Inside(os.Getenv)) {
			s.Variables = append(s.Variables, key+"="+value)
		}
	}
	return s, nil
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

// accepted returns what records the job of a submission, and tells a user at a terminal what will happen.
func accepted(ctx context.Context, in *cmdline.Invocation, o *options, s *script.Submission) func(system.Accepted) {
	began := time.Now()
	return func(a system.Accepted) {
		dir := cmp.Or(o.dir, s.DefaultDir())
		id, name, identity, err := usertext.ShellWord(a.Number), a.Name, a.Identity, a.Err
		if err == nil {
			stored := cmp.Or(system.FileName(withSettings(func(string) string { return "" }, s.Settings.Variables)(system.JobVariable)), name)
			if l, err := ledger.Read(filepath.Join(dir, stored)); err == nil && stored != name && len(l.Steps) > 0 {
				if err := l.AddWaiting(ctx, name, identity, false); err != nil {
					in.Note("job %s is not recorded in %s until it runs: %v", id, l.Dir, err)
				}
			}
			err = catalog.IndexOf(in.Env.Get).Submitted(name, identity, s.Request().Name(), filepath.Join(dir, stored), began)
		}
		if progress.On(in.Stderr, "any") == nil || o.quiet {
			return
		}
		in.Note("job %s will be checkpointed into %s every %s and before its time limit, and requeued until it ends%s", id, dir, usertext.Span(o.interval), limitsText(o))
		if err != nil {
			in.Note("once it runs, `lam job %s --lam-dir %s` shows it; it is not in your list of jobs: %v", id, usertext.ShellWord(dir), err)
		} else {
			in.Note("`lam job %s` shows whether it is protected; if it fails, `lam resume %[1]s` continues it", id)
		}
	}
}

func limitsText(o *options) (text string) {
	for _, name := range []string{"lam-max-time", "lam-max-runs"} {
		if f := o.flags.Lookup(name); o.given(name) && f.Value.String() != f.DefValue {
			text += " or reaches --" + name + "=" + f.Value.String()
		}
	}
	return cmp.Or(text, " (--lam-max-time and --lam-max-runs set a limit)")
}
