package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

const protectLong = `Protect a batch script as lam sbatch, qsub and bsub do, when a workflow tool submits
it. Make this the first command after the #SBATCH lines or other directives:

  eval "$(lam protect)"

It starts the script again under lam, where the line does nothing. Commands before it
run again in every run of the job. In any language, the #! line can do the same:

  #!/usr/bin/env -S lam protect --lam-interval=30m python3

The default interpreter is bash. See docs/guide/slurm.md.`

func newProtect(in *cmdline.Invocation) *cobra.Command {
	r := &runner{Invocation: in}
	own := r.opts.scriptFlags()
	cmd := &cobra.Command{
		Use:                   script.ProtectCommand + " [OPTIONS] [[INTERPRETER] SCRIPT [ARG]...]",
		Short:                 "Protect a batch script from its own first line",
		Long:                  protectLong,
		DisableFlagParsing:    true, // lam sbatch stores more of them in the script
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			given := new(options).scriptFlags()
			err := given.Parse(args)
			if errors.Is(err, pflag.ErrHelp) {
				return cmd.Help()
			}
			if err != nil {
				return r.stopScript(cmdline.FlagError(cmd, err))
			}
			lam, err := os.Executable()
			if err = errors.Join(err, script.Disinherit()); err != nil {
				return r.stopScript(err)
			}
			if given.NArg() == 0 {
				line, err := script.Restart(lam, args)
				if err != nil {
					return r.stopScript(cmdline.Usage("%v", err))
				}
				_, err = fmt.Fprintln(r.Stdout, line)
				return err
			}
			s, err := script.Open(given.Args())
			if err != nil {
				return cmdline.Usage("%v", err)
			}
			if script.Inside(os.Getenv) {
				return s.Exec()
			}
			r.Env.Get = withSubmitted(r.Env.Get, s.Settings.Variables)
			if s.CountsTasks() {
				r.Env.Get = withSettings(r.Env.Get, []string{slurm.CountedVariable + "=1"})
			}
			s.Lam, s.Getenv = lam, r.Env.Get
			if err := r.opts.parseScriptFlags(cmd, r.Settings, own, slices.Concat(s.Settings.Flags, args)); err != nil {
				return err
			}
			if err = r.protect(context.WithoutCancel(cmd.Context()), s); r.killedBy != 0 {
				return script.Die(r.killedBy)
			}
			return err
		},
	}
	cmd.Flags().AddFlagSet(own) // for the help text
	return cmd
}

// stopScript makes a shell that evaluates our output exit, rather than go on unprotected.
func (r *runner) stopScript(err error) error {
	if f, ok := r.Stdout.(*os.File); ok {
		if st, serr := f.Stat(); serr == nil && st.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0 {
			fmt.Fprintln(f, "exit", apierror.ExitCode(err))
		}
	}
	return err
}

// withSubmitted adds the variables of lam sbatch to those of the job, which may lack them (--export).
func withSubmitted(getenv func(string) string, variables []string) func(string) string {
	submitted := withSettings(func(string) string { return "" }, variables)
	return func(key string) string {
		own, other := getenv(key), submitted(key)
		if key == "PATH" && own != "" && other != "" && own != other {
			return other + ":" + own
		}
		return cmp.Or(own, other)
	}
}

// protect runs a batch script as the one program of its job.
func (r *runner) protect(ctx context.Context, s *script.Script) (err error) {
	defer func() { r.restoreOutput(ctx, err) }()
	if r.Env.Get("SLURM_HET_SIZE") != "" {
		return cmdline.Usage("heterogeneous jobs are not supported")
	}
	if err := s.CheckResumes(); err != nil {
		return cmdline.WithExit(job.ExitConfig, err)
	}
	if line := s.Repeated(); line != "" {
		r.Note("%q comes before lam protect, and so runs twice now and again in every run: move it below", line)
	}
	sys, err := r.batchSystem(ctx)
	if err != nil {
		return err
	}
	s.Run, _ = sys.(system.Run)
	if r.script, s.PassWarning = s, r.opts.passWarning; s.IsJob() {
		r.opts.name = catalog.ScriptStep
	}
	if why := kernel.CanCheckpoint(); why != nil {
		return r.unprotected(ctx, s, why)
	}
	if r.needsCluster(ctx) {
		return r.protectOnNodes(ctx, s.Argv(), len(s.Settings.Variables) > 0)
	}
	if _, inSlurm := sys.(*slurm.Job); r.opts.spares > 0 && !r.opts.quiet && inSlurm {
		r.Note("the job has one node, and so no spares; ask for more with --nodes")
	} else if r.opts.spares > 0 && !r.opts.quiet {
		r.Note("the job runs on one node, and so has no spares; request more nodes")
	}
	return r.batch(ctx, s.Argv())
}

// unprotected runs a script on a node that cannot take checkpoints, unless it needs them.
func (r *runner) unprotected(ctx context.Context, s *script.Script, why error) error {
	sys := r.system
	dir, err := r.directory(sys, ".")
	if err == nil {
		err = r.mayRunPlain(ctx, sys, dir, s.Argv(), why)
	}
	if err != nil {
		return err
	}
	catalog.Unprotected(ctx, r.Env.Get, sys, dir, why)
	r.Note("cannot protect the job, which runs without checkpoints: %v", why)
	return s.Exec()
}

// newScriptHelpers returns the commands that run inside a protected script.
func newScriptHelpers() []*cobra.Command {
	return []*cobra.Command{{
		Use: script.StartCommand + " DIR COMMAND...", Short: "Become a protected script",
		Hidden: true, DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) < 2 {
				return cmd.Help()
			}
			err, code := script.Start(args[0], args[1:]), syscall.ENOENT
			errors.As(err, &code)
			return cmdline.WithExit(int(code), err) // Slurm also ends with the errno
		},
	}, {
		Use: script.StandInCommand + " COMMAND...", Short: "Run in the place of a command of the batch system",
		Hidden: true, DisableFlagParsing: true, Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "--help" {
				return cmd.Help()
			}
			lam, err := os.Executable()
			if err != nil {
				return err
			}
			return passExit(script.StandIn(cmd.Context(), lam, args))
		},
	}}
}
