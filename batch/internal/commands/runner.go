package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/call"
	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/catalog"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/nodes"
	"github.com/lampause/lampause/batch/internal/rerun"
	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/cmdline/fileflags"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/helper"
)

// runner is one call of lam protect, lam srun or lam batch: it runs a program for one run of its job.
type runner struct {
	*cmdline.Invocation
	opts options

	cluster *nodes.Engine // of a program on several nodes; nil: it runs here
	script  carry.Script  // nil unless the program is the whole batch script
	launch  carry.Launch  // of srun

	system   system.System // see batchSystem
	rules    system.Rules  // of that
	carried  bool          // carry.Run was called
	killedBy unix.Signal   // that has ended the script
}

// isJob reports whether the program is the job's own script.
func (r *runner) isJob() bool { return r.script != nil && r.script.IsJob() }

// batchSystem returns the batch system that we are in. It looks once.
func (r *runner) batchSystem(ctx context.Context) (_ system.System, err error) {
	if r.system != nil {
		return r.system, nil
	}
	r.opts.system.Say = func(text string) { r.Note("%s", text) }
	if r.system, err = r.opts.batchSystem(ctx, r.Env.Get); err != nil {
		return nil, err
	}
	r.rules = system.RulesOf(r.system)
	for _, fd := range r.rules.Strays {
		unix.CloseOnExec(fd)
	}
	return r.system, nil
}

// batch runs the program of one call in a batch script.
func (r *runner) batch(ctx context.Context, argv []string) error {
	script := os.Getppid()
	signals := solo.TakeSignals()
	defer signal.Stop(signals)
	// The reader of our output may end before us, which must not end us. SIGPIPE is
	// caught, not ignored: the program would inherit that.
	unheard := make(chan os.Signal, 1)
	signal.Notify(unheard, unix.SIGPIPE)
	defer signal.Stop(unheard)
	if r.opts.stdio == "" {
		if _, err := r.batchSystem(ctx); err != nil {
			return err
		}
		link := &call.Link{Stdio: streams.Stdio{os.Stdin, os.Stdout, os.Stderr}}
		if r.script != nil {
			link.Outputs = slurm.ScriptOutputs(r.Env.Get)
		}
		var closed []string
		if r.cluster == nil {
			link.Inherited, closed = streams.Inherit()
		}
		for _, text := range closed {
			r.Note("%s", text)
		}
		result, err := r.carry(ctx, argv, signals, link)
		if result.Saved && r.rules.Leader != 0 {
			return r.exitJob(ctx, result.ExitCode())
		}
		if result.Saved && result.InJob && !r.isJob() { // the script must not go on to its next line
			awaitEnd(script)
		}
		if result.Stop {
			r.Note("%v", err)
			return stopScript(ctx, result.Code)
		}
		if err != nil {
			return err
		}
		return cmdline.Ended(result.ExitCode())
	}
	link, err := call.Take(ctx, r.opts.stdio, signals)
	if err != nil {
		return err
	}
	result, err := r.carry(ctx, argv, signals, link)
	if err != nil {
		r.Note("%v", err)
	}
	return errors.Join(link.Report(result), cmdline.Ended(result.ExitCode()))
}

// carry runs the program with the streams of link.
func (r *runner) carry(ctx context.Context, argv []string, signals chan os.Signal, link *call.Link) (result call.Result, err error) {
	caller := rerun.FindShell(cmp.Or(link.Caller, os.Getpid()))
	sys, err := r.batchSystem(ctx)
	if r.opts.afresh && r.opts.onConflict != job.ConflictRefuse {
		err = cmdline.Usage("--start-afresh, --keep-changed and --set-aside-changed exclude each other")
	}
	if err != nil {
		return call.Result{Code: apierror.ExitCode(err)}, err
	}
	if r.rules.HasSandbox() && !r.opts.given("lam-interval") {
		r.opts.interval = system.SandboxInterval
	}
	wd, err := os.Getwd()
	dir := ""
	if err == nil {
		dir, err = r.directory(sys, wd)
	}
	if err != nil {
		return call.Result{Code: apierror.ExitCode(err)}, err
	}
	if why := kernel.CanCheckpoint(); why != nil {
		if err = r.mayRunPlain(ctx, sys, dir, argv, why); err == nil {
			catalog.Unprotected(ctx, r.Env.Get, sys, dir, why)
			p := r.launch.Of(job.Program{Argv: argv, Env: os.Environ()}, 0)
			result.Code, err = solo.RunPlain(ctx, p.Argv, p.Env, link.Stdio, signals, why)
		}
		if err != nil {
			result.Code = apierror.ExitCode(err)
		}
		return result, err
	}
	fit, err := r.fitOneNode(ctx, sys, dir, argv)
	if err != nil {
		return call.Result{Code: apierror.ExitCode(err), Stop: !r.isJob()}, err
	}
	var engine carry.Engine
	if engine, err = solo.NewEngine(r.Env.Get("LAM_BACKING")); err != nil {
		return call.Result{Code: job.ExitConfig}, err
	}
	if r.cluster != nil {
		r.Stderr = link.Stdio[2]
		r.cluster.Hear(signals, link.Stdio[1])
		engine = r.cluster
	}
	r.carried = true
	status, err := carry.Run(ctx, r.tracker(dir).Attach(ctx, carry.Config{
		System: sys, Engine: engine, Cluster: r.cluster != nil, Dir: dir, Name: r.opts.name, Script: r.script,
		Program: job.Program{Ranks: 1, Argv: argv, Env: fit.environ(), Dir: wd}, Launch: r.launch, View: fit.view,
		Stdio: link.Stdio, Outputs: link.Outputs, Interval: r.opts.interval, Named: r.opts.given("lam-interval"), Margin: r.opts.margin, Signals: signals, Quiet: r.opts.quiet,
		Policy: job.FilePolicy(r.opts.files), Scope: r.opts.scope, Limits: r.opts.limits, OnConflict: r.opts.onConflict, Afresh: r.opts.afresh, Preflight: r.opts.preflight, Caller: link.Caller, Inherited: link.Inherited,
		Shell: caller, HoldTerm: solo.HoldTerm, OldPrograms: helper.Dirs(r.Env.Get),
		Say: func(text string) { _, _ = fmt.Fprintln(link.Stdio[2], "lam: "+text) }, // nowhere to report it
	}))
	return r.conclude(ctx, status, err)
}

// conclude turns the results of carry.Run into those of the call.
func (r *runner) conclude(ctx context.Context, status unix.WaitStatus, err error) (call.Result, error) {
	switch stop := errors.As(err, &call.StopError{}); {
	case errors.Is(err, system.ErrSaved):
		j, jerr := r.system.Job(ctx)
		return call.Result{Saved: true, InJob: jerr != nil || j.ID != ""}, nil //nolint:nilerr // only a batch system fails to answer
	case errors.As(err, &ledger.Refusal{}):
		return call.Result{Code: job.ExitConflict, Stop: stop}, err
	case err != nil:
		return call.Result{Code: apierror.ExitCode(err), Stop: stop}, fileflags.Explain(err, "  --start-afresh       "+afreshHelp)
	case r.isJob() && status.Signaled():
		r.killedBy = status.Signal()
	}
	return call.Result{Code: solo.ExitCode(status)}, nil
}

// mayRunPlain refuses to run a program without checkpoints if it needs them, or if it would start
// again from the beginning, over the files of an earlier run.
func (r *runner) mayRunPlain(ctx context.Context, s system.System, dir string, argv []string, why error) error {
	if r.cluster != nil || r.opts.preflight {
		return cmdline.WithExit(job.ExitConfig, fmt.Errorf("cannot protect the job: %w", why))
	}
	stored, err := ledger.HasStored(ctx, s, dir, argv)
	if stored {
		return cmdline.WithExit(job.ExitConfig, fmt.Errorf("cannot continue the job that is stored in %s: %w", dir, why))
	}
	return err
}

// directory returns where checkpoints are kept.
func (r *runner) directory(s system.System, wd string) (string, error) {
	if r.opts.dir != "" {
		return filepath.Abs(r.opts.dir)
	}
	if home := s.Home(); home != "" && (r.script == nil || unix.Access(home, unix.W_OK) == nil) { // sbatch --chdir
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

// tracker returns what records a run whose checkpoints are below dir.
func (r *runner) tracker(dir string) *catalog.Tracker {
	t := &catalog.Tracker{Getenv: r.Env.Get, Whole: r.isJob()}
	if t.Whole {
		t.Flags = append(r.opts.args(), "--lam-dir="+dir)
	}
	return t
}
