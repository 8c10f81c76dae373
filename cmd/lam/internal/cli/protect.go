package cli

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

	"github.com/lampause/lampause/cmd/lam/internal/catalog"
	"github.com/lampause/lampause/cmd/lam/internal/script"
	"github.com/lampause/lampause/cmd/lam/internal/slurm"
	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/hosts"
)

const protectLong = `Protect a batch script as lam sbatch does, when a workflow tool calls sbatch itself. Make
this the first command after the #SBATCH lines:

  eval "$(lam protect)"

It starts the script again under lam, where the line does nothing. Commands before it
run again in every run of the job. In any language, the #! line can do the same:

  #!/usr/bin/env -S lam protect --lam-interval=30m python3

The default interpreter is bash. See docs/slurm.md.`

// scriptFlags returns the flags of sbatch and protect.
func (o *batchOptions) scriptFlags() *pflag.FlagSet {
	f := pflag.NewFlagSet("lam", pflag.ContinueOnError)
	f.SetInterspersed(false)
	f.Usage = func() {}
	o.common(f)
	o.flags = f
	_ = f.MarkHidden("lam-name") // the flag exists
	f.IntVar(&o.spares, "lam-spares", 0, "number of the job's nodes to keep as spares")
	f.StringVar(&o.ports, "lam-ports", cmdline.SharedPorts, "on several nodes, the job takes four free TCP and UDP ports from `FIRST-LAST`")
	o.promotion.addTo(f)
	o.fabric.addTo(f)
	o.mpiLibrary.addTo(f)
	f.BoolVar(&o.passWarning, "lam-pass-warning", false, "pass on the signal that sbatch --signal sends before the time limit")
	return f
}

// parseScriptFlags reads and checks the flags, so that a mistake shows before the job has waited in the queue.
func (a *App) parseScriptFlags(cmd *cobra.Command, o *batchOptions, f *pflag.FlagSet, args []string) error {
	if err := f.Parse(args); err != nil {
		return cmdline.FlagError(cmd, err)
	}
	if err := a.presets(f); err != nil {
		return err
	}
	switch _, err := hosts.ParsePorts(o.ports); {
	case err != nil:
		return cmdline.Usage("--lam-ports: %v", err)
	case o.spares < 0 || o.interval < 0 || o.margin < 0:
		return cmdline.Usage("--lam-spares, --lam-interval and --lam-margin must not be negative")
	case o.afresh && o.onConflict != job.ConflictRefuse:
		return cmdline.Usage("--start-afresh, --keep-changed and --set-aside-changed exclude each other")
	}
	return o.checkLibrary(a.Env.Get)
}

func newProtect(a *App) *cobra.Command {
	var o batchOptions
	own := o.scriptFlags()
	cmd := &cobra.Command{
		Use:                   script.ProtectCommand + " [OPTIONS] [[INTERPRETER] SCRIPT [ARG]...]",
		Short:                 "Protect a batch script from its own first line",
		Long:                  protectLong,
		DisableFlagParsing:    true, // lam sbatch stores more of them in the script
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			given := new(batchOptions).scriptFlags()
			err := given.Parse(args)
			if errors.Is(err, pflag.ErrHelp) {
				return cmd.Help()
			}
			if err != nil {
				return a.stopScript(cmdline.FlagError(cmd, err))
			}
			lam, err := os.Executable()
			if err = errors.Join(err, script.Disinherit()); err != nil {
				return a.stopScript(err)
			}
			if given.NArg() == 0 {
				line, err := script.Restart(lam, args)
				if err != nil {
					return a.stopScript(cmdline.Usage("%v", err))
				}
				_, err = fmt.Fprintln(a.Stdout, line)
				return err
			}
			s, err := script.Open(given.Args())
			if err != nil {
				return cmdline.Usage("%v", err)
			}
			if script.Inside(os.Getenv) {
				return s.Exec()
			}
			a.Env.Get = withSubmitted(a.Env.Get, s.Settings.Variables)
			if s.CountsTasks() {
				a.Env.Get = withSettings(a.Env.Get, []string{slurm.CountedVariable + "=1"})
			}
			s.Lam, s.Getenv = lam, a.Env.Get
			if err := a.parseScriptFlags(cmd, &o, own, slices.Concat(s.Settings.Flags, args)); err != nil {
				return err
			}
			if err = a.protect(context.WithoutCancel(cmd.Context()), &o, s); o.killedBy != 0 {
				return script.Die(o.killedBy)
			}
			return err
		},
	}
	cmd.Flags().AddFlagSet(own) // for the help text
	return cmd
}

// stopScript makes a shell that evaluates our output exit, rather than go on unprotected.
func (a *App) stopScript(err error) error {
	if f, ok := a.Stdout.(*os.File); ok {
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
func (a *App) protect(ctx context.Context, o *batchOptions, s *script.Script) (err error) {
	defer func() { a.restoreOutput(ctx, o, err) }()
	if a.Env.Get("SLURM_HET_SIZE") != "" {
		return cmdline.Usage("heterogeneous jobs are not supported")
	}
	if err := s.CheckResumes(); err != nil {
		return cmdline.WithExit(job.ExitConfig, err)
	}
	if line := s.Repeated(); line != "" {
		a.Note("%q comes before lam protect, and so runs twice now and again in every run: move it below", line)
	}
	if o.script, s.PassWarning = s, o.passWarning; s.IsJob() {
		o.name = catalog.ScriptStep
	}
	if why := kernel.CanCheckpoint(); why != nil {
		return a.unprotected(ctx, o, s, why)
	}
	if a.needsCluster(ctx, o) {
		return a.protectOnNodes(ctx, o, s.Argv(), len(s.Settings.Variables) > 0)
	}
	if o.spares > 0 && !o.quiet {
		a.Note("the job has one node, and so no spares; ask for more with --nodes")
	}
	return a.batch(ctx, o, s.Argv())
}

// isJob reports whether the program is the job's own script.
func (o *batchOptions) isJob() bool { return o.script != nil && o.script.IsJob() }

// unprotected runs a script on a node that cannot take checkpoints, unless it needs them.
func (a *App) unprotected(ctx context.Context, o *batchOptions, s *script.Script, why error) error {
	sys, err := o.batchSystem(ctx, a.Env.Get)
	if err != nil {
		return err
	}
	dir, err := o.directory(sys, ".")
	if err == nil {
		err = o.mayRunPlain(ctx, sys, dir, s.Argv(), why)
	}
	if err != nil {
		return err
	}
	catalog.Unprotected(ctx, a.Env.Get, sys, dir, why)
	a.Note("cannot protect the job, which runs without checkpoints: %v", why)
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
		Use: script.StandInCommand + " COMMAND...", Short: "Run in the place of a command of Slurm",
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
