package commands

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/cmdline/fileflags"
	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/lamd/boot/hosts"
)

// options are the flags of sbatch, qsub, bsub, protect, srun and batch.
type options struct {
	dir, name        string
	interval, margin time.Duration
	quiet            bool
	system           system.Settings
	signals          []string
	stdio            string     // name of the socket that our standard streams come from
	spares           int        // of srun on several nodes
	ports            string     // likewise: the range from which its clusters take their ports
	fabric           fabric     // likewise
	mpiLibrary       mpiLibrary // likewise
	oneNode          bool       // the user accepts that a job's other nodes stay idle
	passWarning      bool       // as in script.Script

	given  func(flag string) bool // on the command line, or preset
	flags  *pflag.FlagSet         // of a whole script
	limits carry.Limits

	files      fileflags.Policy
	scope      journal.Config
	onConflict job.OnConflict
	afresh     bool
	preflight  bool
}

const afreshHelp = "discard the checkpoint, and start from the beginning"

// common adds the flags that all these commands have.
func (o *options) common(f *pflag.FlagSet) {
	o.given = f.Changed
	f.StringVar(&o.dir, "lam-dir", "", "`DIR` for checkpoints, on storage that outlives the node (default .lam where the job was submitted)")
	f.StringVar(&o.name, "lam-name", "", "`NAME` that identifies this call in the next run, for identical commands that run side by side")
	f.Var(usertext.DurationFlag(&o.interval, cost.BatchInterval), "lam-interval", "time between checkpoints. The default grows to keep the job within 2 % of its run time without them; a given time only if writing one takes over a twentieth of it")
	f.Var(usertext.DurationFlag(&o.margin, 0), "lam-margin", "the last checkpoint begins that long before the time limit (default: as measured)")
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

// addSchedulerFlags adds the flags that matter only outside of Slurm.
func (o *options) addSchedulerFlags(f *pflag.FlagSet) {
	f.BoolVar(&o.system.ExitZero, "lam-exit-zero", false, "under PBS, a run that has a successor ends with 0 in place of 75, so that afterok jobs keep waiting")
	f.BoolVar(&o.oneNode, "lam-one-node", false, "outside of Slurm, run everything on the first of several nodes, also where lam would refuse such a job")
}

// presetKey is the variable that presets a flag.
func presetKey(f *pflag.Flag) string {
	return "LAM_BATCH_" + strings.ToUpper(strings.ReplaceAll(strings.TrimPrefix(f.Name, "lam-"), "-", "_"))
}

// applyPresets gives flags that were not set the value of the environment or of a
// configuration file, so that a site can say once what holds for all its users.
func applyPresets(s cmdline.Settings, f *pflag.FlagSet) (err error) {
	if s.Config != nil {
		return s.Config
	}
	f.VisitAll(func(x *pflag.Flag) {
		key := presetKey(x)
		if x.Name == "files" && s.Env.Get(key) == "" {
			key = "LAM_FILES" // mpirun's, which runs the job on several nodes
		}
		value := s.Env.Get(key)
		if err != nil || x.Changed || x.Hidden || x.Name == "lam-name" || x.Name == libraryFlag || value == "" {
			return
		}
		if serr := f.Set(x.Name, value); serr != nil {
			err = cmdline.WithExit(job.ExitConfig, fmt.Errorf("%s: %w", key, serr))
		}
	})
	return err
}

// batchSystem returns the batch system that we are in.
func (o *options) batchSystem(ctx context.Context, getenv func(string) string) (system.System, error) {
	settings := o.system
	settings.SignalsGiven, settings.GraceGiven = o.given("signal"), o.given("grace")
	for _, name := range o.signals {
		no := system.SignalNamed(name)
		if no == 0 {
			return nil, cmdline.Usage("--signal %s: no such signal", name)
		}
		settings.Signals = append(settings.Signals, no)
	}
	s, err := known.Detect(ctx, settings, getenv)
	if err != nil {
		return nil, cmdline.Usage("--time-left: %v", err)
	}
	return s, nil
}

// scriptFlags returns the flags of sbatch and protect.
func (o *options) scriptFlags() *pflag.FlagSet {
	f := pflag.NewFlagSet("lam", pflag.ContinueOnError)
	f.SetInterspersed(false)
	f.Usage = func() {}
	o.common(f)
	o.addSchedulerFlags(f)
	o.flags = f
	_ = f.MarkHidden("lam-name") // the flag exists
	f.IntVar(&o.spares, "lam-spares", 0, "number of the job's nodes to keep as spares")
	f.StringVar(&o.ports, "lam-ports", cmdline.SharedPorts, "on several nodes, the job takes four free TCP and UDP ports from `FIRST-LAST`")
	cmdline.IgnoreNetworkFlags(f, "lam-network", "lam-promotion")
	o.fabric.addTo(f)
	o.mpiLibrary.addTo(f)
	f.BoolVar(&o.passWarning, "lam-pass-warning", false, "pass on the signal that sbatch --signal sends before the time limit")
	return f
}

// parseScriptFlags reads and checks the flags, so that a mistake shows before the job has waited in the queue.
func (o *options) parseScriptFlags(cmd *cobra.Command, s cmdline.Settings, f *pflag.FlagSet, args []string) error {
	if err := f.Parse(args); err != nil {
		return cmdline.FlagError(cmd, err)
	}
	if err := applyPresets(s, f); err != nil {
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
	return o.checkLibrary(s.Env.Get)
}

// args returns the flags that were given to a whole script, or preset.
func (o *options) args() []string {
	args := append(fileflags.ScopeArgs(o.scope), fileflags.ChoiceArgs(o.onConflict)...)
	o.flags.Visit(func(f *pflag.Flag) {
		if value := f.Value.String(); value != "" { // those of fileflags have none
			args = append(args, "--"+f.Name+"="+value)
		}
	})
	return args
}

// mpirunFlags returns the options of mpirun for a program on several nodes.
func (o *options) mpirunFlags() []string {
	flags := fileflags.ScopeArgs(o.scope)
	if o.files != "" {
		flags = append(flags, "--files="+string(o.files))
	}
	if o.fabric != "" {
		flags = append(flags, "--fabric="+string(o.fabric))
	}
	if o.mpiLibrary != "" {
		flags = append(flags, "--mpi-library="+string(o.mpiLibrary))
	}
	return flags
}
