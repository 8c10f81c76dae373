package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/carry"
	"github.com/lampause/lampause/cmd/lam/internal/catalog"
	"github.com/lampause/lampause/cmd/lam/internal/ledger"
	"github.com/lampause/lampause/cmd/lam/internal/rerun"
	"github.com/lampause/lampause/cmd/lam/internal/script"
	"github.com/lampause/lampause/cmd/lam/internal/slurm"
	"github.com/lampause/lampause/cmd/lam/internal/solo"
	"github.com/lampause/lampause/cmd/lam/internal/streams"
	"github.com/lampause/lampause/cmd/lam/internal/system"
	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/cmdline"
	"github.com/lampause/lampause/internal/cmdline/fileflags"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/mask"
	"github.com/lampause/lampause/internal/state/helper"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

const batchLong = `Run a program on one node so that it survives the time limit of its batch job. It is
checkpointed periodically and before the limit, and resumes in the job's next run.

Slurm, Grid Engine, PBS and HTCondor are recognised; see docs/schedulers.md. --signal,
--grace, --requeue and --time-left describe other systems, and overrule the last three.
Jobs are identified by PBS_JOBID, LSB_JOBID, JOB_ID or OAR_JOB_ID, or by LAM_BATCH_JOB.

Outside a batch job, SIGTERM checkpoints the program and ends the command with 75. Run
the same command again to resume.`

// batchOptions are the flags of batch and srun.
type batchOptions struct {
	dir, name        string
	interval, margin time.Duration
	quiet            bool
	system           system.Settings
	signals          []string
	stdio            string         // name of the socket that our standard streams come from
	spares           int            // of srun on several nodes
	ports            string         // likewise: the range from which its clusters take their ports
	promotion        promotion      // likewise
	fabric           fabric         // likewise
	mpiLibrary       mpiLibrary     // likewise
	cluster          *slurm.OnNodes // of the program there; nil: it runs here
	script           carry.Script   // nil unless the program is the whole batch script
	passWarning      bool           // as in script.Script
	killedBy         unix.Signal    // that has ended the script
	launch           carry.Launch   // of srun

	given   func(flag string) bool // on the command line, or preset
	carried bool                   // carry.Run was called
	flags   *pflag.FlagSet         // of a whole script
	limits  carry.Limits
	rules   system.Rules // of the batch system, once carry has run

	files      fileflags.Policy
	scope      journal.Config
	onConflict job.OnConflict
	afresh     bool
	preflight  bool
}

const afreshHelp = "discard the checkpoint, and start from the beginning"

// common adds the flags that both commands have.
func (o *batchOptions) common(f *pflag.FlagSet) {
	o.given = f.Changed
	f.StringVar(&o.dir, "lam-dir", "", "`DIR` for checkpoints, on storage that outlives the node (default .lam where the job was submitted)")
	f.StringVar(&o.name, "lam-name", "", "`NAME` that identifies this call in the next run, for identical commands that run side by side")
	f.DurationVar(&o.interval, "lam-interval", 10*time.Minute, "time between checkpoints; extended if writing one takes over a twentieth of it")
	f.DurationVar(&o.margin, "lam-margin", 0, "the last checkpoint begins that long before the time limit (default: as measured)")
	f.BoolVar(&o.quiet, "lam-quiet", false, "print only what went wrong")
	f.BoolVar(&o.preflight, "preflight", false, "take an early checkpoint and rebuild it on trial; end with 64 if either fails")
	addLimits(f, &o.limits)
	o.files.AddTo(f)
	fileflags.Scope(f, &o.scope)
	fileflags.Dirs(f, &o.scope)
	fileflags.Choice(f, &o.onConflict)
	f.BoolVar(&o.afresh, "start-afresh", false, "if others changed the program's files or removed its checkpoints: "+afreshHelp)
	f.StringVar(&o.stdio, "lam-stdio", "", "socket that the standard streams come from")
	_ = f.MarkHidden("lam-stdio") //nolint:errcheck // the flag exists
}

func newBatch(a *App) *cobra.Command {
	var o batchOptions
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
			a.Env.Get = withSettings(a.Env.Get, settings)
			if err := a.presets(cmd.Flags()); err != nil {
				return err
			}
			if _, err := exec.LookPath(args[0]); errors.Is(err, exec.ErrNotFound) { // a step may have no PATH
				args[0] = system.Locate(args[0], a.Env.Get)
			}
			return a.batch(cmd.Context(), &o, args)
		},
	}
	f := cmd.Flags()
	f.SetInterspersed(false)
	o.common(f)
	f.StringSliceVar(&o.signals, "signal", []string{"TERM", "USR1", "USR2", "XCPU"}, "signals that the batch system sends before it ends a run")
	f.StringVar(&o.system.Requeue, "requeue", "", "shell `COMMAND` that requeues the job; docs/schedulers.md has an example")
	f.StringVar(&o.system.TimeLeft, "time-left", "", "the time limit as [[H:]M:]S, or a shell `COMMAND` that prints the time left")
	f.DurationVar(&o.system.Grace, "grace", 10*time.Second, "time from the signal to the end")
	f.StringArrayVar(&settings, scriptFlag, nil, "`NAME=VALUE` of the batch script, for lam itself")
	_ = f.MarkHidden(scriptFlag) //nolint:errcheck // the flag exists
	return cmd
}

// presetKey is the variable that presets a flag.
func presetKey(f *pflag.Flag) string {
	return "LAM_BATCH_" + strings.ToUpper(strings.ReplaceAll(strings.TrimPrefix(f.Name, "lam-"), "-", "_"))
}

// presets gives flags that were not set the value of the environment or of a
// configuration file, so that a site can say once what holds for all its users.
func (a *App) presets(f *pflag.FlagSet) (err error) {
	if a.Config != nil {
		return a.Config
	}
	f.VisitAll(func(x *pflag.Flag) {
		key := presetKey(x)
		if x.Name == "files" && a.Env.Get(key) == "" {
			key = "LAM_FILES" // mpirun's, which runs the job on several nodes
		}
		value := a.Env.Get(key)
		if err != nil || x.Changed || x.Hidden || x.Name == "lam-name" || x.Name == libraryFlag || value == "" {
			return
		}
		if serr := f.Set(x.Name, value); serr != nil {
			err = cmdline.WithExit(job.ExitConfig, fmt.Errorf("%s: %w", key, serr))
		}
	})
	return err
}

func programArg(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return cmdline.Usage("missing PROGRAM: %s PROGRAM [ARG]...", cmd.CommandPath())
	}
	return nil
}

// batchSystem returns the batch system that we are in.
func (o *batchOptions) batchSystem(ctx context.Context, getenv func(string) string) (system.System, error) {
	if s, ok := system.NewSlurm(getenv); ok {
		return s, nil
	}
	settings := o.system
	settings.SignalsGiven, settings.GraceGiven = o.given("signal"), o.given("grace")
	for _, name := range o.signals {
		no := system.SignalNamed(name)
		if no == 0 {
			return nil, cmdline.Usage("--signal %s: no such signal", name)
		}
		settings.Signals = append(settings.Signals, no)
	}
	s, err := system.Detect(ctx, settings, getenv)
	if err != nil {
		return nil, cmdline.Usage("--time-left: %v", err)
	}
	return s, nil
}

// batch runs the program of one call in a batch script.
func (a *App) batch(ctx context.Context, o *batchOptions, argv []string) error {
	script := os.Getppid()
	signals := solo.TakeSignals()
	defer signal.Stop(signals)
	// The reader of our output may end before us, which must not end us. SIGPIPE is
	// caught, not ignored: the program would inherit that.
	unheard := make(chan os.Signal, 1)
	signal.Notify(unheard, unix.SIGPIPE)
	defer signal.Stop(unheard)
	if o.stdio == "" {
		link := &rerun.Link{Stdio: streams.Stdio{os.Stdin, os.Stdout, os.Stderr}}
		if o.script != nil {
			link.Outputs = system.ScriptOutputs(a.Env.Get)
		}
		var closed []string
		if o.cluster == nil {
			link.Inherited, closed = streams.Inherit()
		}
		for _, text := range closed {
			a.Note("%s", text)
		}
		r, err := a.carry(ctx, o, argv, signals, link)
		if r.Saved && o.rules.Leader != 0 {
			return a.exitJob(ctx, o.rules, r.ExitCode())
		}
		if r.Saved && r.InJob && !o.isJob() { // the script must not go on to its next line
			awaitEnd(script)
		}
		if r.Stop {
			a.Note("%v", err)
			return stopScript(ctx, r.Code)
		}
		if err != nil {
			return err
		}
		return cmdline.Ended(r.ExitCode())
	}
	link, err := rerun.Take(ctx, o.stdio, signals)
	if err != nil {
		return err
	}
	r, err := a.carry(ctx, o, argv, signals, link)
	if err != nil {
		a.Note("%v", err)
	}
	return errors.Join(link.Report(r), cmdline.Ended(r.ExitCode()))
}

// carry runs the program with the streams of link.
func (a *App) carry(ctx context.Context, o *batchOptions, argv []string, signals chan os.Signal, link *rerun.Link) (r rerun.Result, err error) {
	sys, err := o.batchSystem(ctx, a.Env.Get)
	if o.afresh && o.onConflict != job.ConflictRefuse {
		err = cmdline.Usage("--start-afresh, --keep-changed and --set-aside-changed exclude each other")
	}
	if err != nil {
		return rerun.Result{Code: apierror.ExitCode(err)}, err
	}
	if o.rules = system.RulesOf(sys); o.rules.HasSandbox() && !o.given("lam-interval") {
		o.interval = system.SandboxInterval
	}
	wd, err := os.Getwd()
	dir := ""
	if err == nil {
		dir, err = o.directory(sys, wd)
	}
	if err != nil {
		return rerun.Result{Code: apierror.ExitCode(err)}, err
	}
	if why := kernel.CanCheckpoint(); why != nil {
		if err = o.mayRunPlain(ctx, sys, dir, argv, why); err == nil {
			catalog.Unprotected(ctx, a.Env.Get, sys, dir, why)
			p := o.launch.Of(job.Program{Argv: argv, Env: os.Environ()}, 0)
			r.Code, err = solo.RunPlain(ctx, p.Argv, p.Env, link.Stdio, signals, why)
		}
		if err != nil {
			r.Code = apierror.ExitCode(err)
		}
		return r, err
	}
	engine := carry.Engine(solo.Engine{})
	if o.cluster != nil {
		a.Stderr = link.Stdio[2]
		o.cluster.Hear(signals, link.Stdio[1])
		engine = o.cluster
	}
	o.carried = true
	status, err := carry.Run(ctx, tracker(a, o, dir).Attach(ctx, carry.Config{
		System: sys, Engine: engine, Cluster: o.cluster != nil, Dir: dir, Name: o.name, Script: o.script,
		Program: job.Program{Ranks: 1, Argv: argv, Env: os.Environ(), Dir: wd}, Launch: o.launch,
		Stdio: link.Stdio, Outputs: link.Outputs, Interval: o.interval, Margin: o.margin, Signals: signals, Quiet: o.quiet,
		Policy: job.FilePolicy(o.files), Scope: o.scope, Limits: o.limits, OnConflict: o.onConflict, Afresh: o.afresh, Preflight: o.preflight, Caller: link.Caller, Inherited: link.Inherited,
		Shell: rerun.FindShell(cmp.Or(link.Caller, os.Getpid())), HoldTerm: solo.HoldTerm, OldPrograms: helper.Dirs(a.Env.Get),
		Say: func(text string) { _, _ = fmt.Fprintln(link.Stdio[2], "lam: "+text) }, // nowhere to report it
	}))
	switch stop := errors.As(err, &rerun.StopError{}); {
	case errors.Is(err, system.ErrSaved):
		j, jerr := sys.Job(ctx)
		return rerun.Result{Saved: true, InJob: jerr != nil || j.ID != ""}, nil //nolint:nilerr // only a batch system fails to answer
	case errors.As(err, &ledger.Refusal{}):
		return rerun.Result{Code: job.ExitConflict, Stop: stop}, err
	case err != nil:
		return rerun.Result{Code: apierror.ExitCode(err), Stop: stop}, fileflags.Explain(err, "  --start-afresh       "+afreshHelp)
	case o.isJob() && status.Signaled():
		o.killedBy = status.Signal()
	}
	return rerun.Result{Code: solo.ExitCode(status)}, nil
}

// mayRunPlain refuses to run a program without checkpoints if it needs them, or if it would start
// again from the beginning, over the files of an earlier run.
func (o *batchOptions) mayRunPlain(ctx context.Context, s system.System, dir string, argv []string, why error) error {
	if o.cluster != nil || o.preflight {
		return cmdline.WithExit(job.ExitConfig, fmt.Errorf("cannot protect the job: %w", why))
	}
	stored, err := ledger.HasStored(ctx, s, dir, argv)
	if stored {
		return cmdline.WithExit(job.ExitConfig, fmt.Errorf("cannot continue the job that is stored in %s: %w", dir, why))
	}
	return err
}

// directory returns where checkpoints are kept.
func (o *batchOptions) directory(s system.System, wd string) (string, error) {
	if o.dir != "" {
		return filepath.Abs(o.dir)
	}
	if home := s.Home(); home != "" && (o.script == nil || unix.Access(home, unix.W_OK) == nil) { // sbatch --chdir
		wd = home
	}
	return mask.Reach(filepath.Join(wd, ".lam")), nil
}

// stopScript ends the script that has called us, and then this command, with an exit code.
func stopScript(ctx context.Context, code int) error {
	solo.Terminate(ctx, rerun.FindShell(os.Getpid()).Shells(), code)
	return cmdline.Ended(code)
}

// awaitEnd waits for the end of the script, whose run is about to be ended.
func awaitEnd(script int) {
	for os.Getppid() == script {
		time.Sleep(100 * time.Millisecond)
	}
}
