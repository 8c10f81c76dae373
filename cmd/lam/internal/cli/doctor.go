package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lampause/lampause/batch"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/cli/selftest"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/journal/trial"
	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/lamd/boot/local"
	"github.com/lampause/lampause/lamd/doctor"
)

// exitUnhealthy is the exit code of a doctor that found something missing.
const exitUnhealthy = 1

// stageSelfTest is the stage that runs the test jobs.
const stageSelfTest = "selftest"

const doctorLong = `Check this machine, then take a small MPI program through checkpoint, rollback and
restart. Run it as an ordinary user on a compute node, in your working directory, with
your MPI's mpicc in PATH or $MPICC. It is safe inside a batch job or beside a cluster,
and leaves nothing behind. It ends with 1 if something is missing, and says how to fix it.
Where that takes root, it gives you one sentence to send to your administrator.

For a bug report, attach the output of -o json. It lists objects with check, status (OK,
warn or missing) and detail, and where they apply cure, request, verdict, output and facts.
It has paths and host names, but no credentials.

Verdicts:
  one node       a rollback with "lam proc", and two restarts with "lam batch"
  several nodes  a job loses a node of a cluster inside this machine, which takes
                 network namespaces; real hosts do without them
  files          appended and overwritten files are as in an undisturbed run
  incremental    a later checkpoint leaves out unchanged memory

Batch systems:
--submit tests a site from a login node of Slurm, PBS, Grid Engine or LSF. All that follows
it are options of lam sbatch, lam qsub or lam bsub. It submits a short MPI job twice, plain
and protected. The protected job is requeued, and with three nodes it loses its processes
on one. The verdicts compare results and messages, and time a checkpoint. $MPIEXEC is
the command that starts the ranks, if that is not your MPI's own launcher. No job or file
is left, also after Ctrl-C. See docs/guide/site.md.

MPI results:
A second program checks derived datatypes, persistent and cancelled requests, collectives,
MPI-IO, one-sided calls and threads, on the transports that jobs get. Calls that your MPI
gets wrong are named in a warning.

RDMA:
Where there is an adapter, it connects two queue pairs from the namespaces of a pod, as
mpirun --fabric rdma would, and says how many nodes its queue pairs allow. In a Slurm job
or a cluster it also connects this host with another, and with -H each host with the next.
There, or if FI_PROVIDER is set, it also checks the site's libfabric for --fabric ofi.
A failure is only a warning.

Hosts:
With -H or --hostfile, no jobs are run. It checks each host, compares clocks and CPUs,
measures the networks between them on the daemons' ports, which must be free.

File systems:
--files tests, for up to a minute, whether all hosts see rolled-back files correctly, also
open ones, and that a batch job runs. Run it from two or more hosts for each shared file
system, and again when its server or mount options change. A pass leaves
DIR/.lampause.tried, which ends the warning about an untested file system for jobs below DIR.`

// doctorCommand is lam doctor, with its flags.
type doctorCommand struct {
	app           *App
	stage, files  string
	on            hostFlags
	quick, submit bool
	wait          time.Duration
}

func newDoctor(a *App) *cobra.Command {
	d := &doctorCommand{app: a}
	cmd := &cobra.Command{
		Use:   "doctor [--quick] [--hostfile FILE | -H HOST,...] [--files DIR] [--submit [OPTION]...]",
		Short: "Test whether jobs can be protected here, and name what is missing",
		Long:  doctorLong,
		Args: func(cmd *cobra.Command, args []string) error {
			if d.submit {
				return nil
			}
			return cmdline.Exactly()(cmd, args)
		},
		Example: "  lam doctor\n  lam doctor --submit --nodes=3 --ntasks-per-node=2 --account=mine\n  lam doctor -H h1,h2,h3\n  lam doctor -H h1,h2 --files /scratch",
		RunE:    d.run,
	}
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if errors.As(err, new(*pflag.NotExistError)) {
			return fmt.Errorf("%w; options of the batch system go after --submit", cmdline.FlagError(cmd, err))
		}
		return cmdline.FlagError(cmd, err)
	})
	d.on.add(cmd.Flags())
	cmd.Flags().BoolVar(&d.quick, "quick", false, "only check the machine, in a second: no program is run, and there are no verdicts")
	cmd.Flags().BoolVar(&d.submit, "submit", false, "test the site by two batch jobs, with the options that follow")
	cmd.Flags().Var(usertext.DurationFlag(&d.wait, selftest.DefaultLimit), "wait", "how long the test jobs may take; with --submit the default is a day")
	cmd.Flags().StringVar(&d.files, "files", "", "only test file rollback on the file system of `DIR`")
	cmd.Flags().StringVar(&d.stage, "stage", "", "used by the command itself")
	_ = cmd.Flags().MarkHidden("stage")
	return cmd
}

func (d *doctorCommand) run(cmd *cobra.Command, args []string) error {
	if d.wait <= 0 {
		return cmdline.Usage("--wait %v: must be positive", d.wait)
	}
	if d.submit {
		return d.testSite(cmd, args)
	}
	if d.files != "" {
		return d.tryFiles(cmd.Context())
	}
	if d.on.given() {
		o, err := d.on.options(&d.app.Invocation)
		if err != nil {
			return err
		}
		return d.app.printer().showHosts(hosts.Examine(cmd.Context(), o))
	}
	c, err := d.config()
	if err != nil {
		return err
	}
	switch d.stage {
	case "":
		return d.examineHere(cmd.Context(), c)
	case stageSelfTest:
		return selftest.Serve(cmd.Context(), d.selfTest(c.Stage(d.stage)[0]), d.app.Stdin, d.app.Stdout)
	}
	return c.RunStage(cmd.Context(), d.stage, d.app.Stdin, d.app.Stdout)
}

func (d *doctorCommand) selfTest(lam string) selftest.Config {
	return selftest.Config{Lam: lam, Limit: d.wait, Launcher: batch.Product{}.Allocation(&d.app.Invocation).Launcher}
}

// examineHere checks this machine and, unless quick, runs the self-test.
func (d *doctorCommand) examineHere(ctx context.Context, c doctor.Config) (err error) {
	all := doctor.Run(ctx, c)
	if !d.quick && doctor.HasFabric(all) {
		all = append(all, d.fabricToNeighbor(ctx)...)
	}
	var verdicts []doctor.Result
	if !d.quick {
		if d.app.Terminal {
			d.app.Note("running test jobs, for %v at most", d.wait)
		}
		verdicts, err = selftest.Run(ctx, append(c.Stage(stageSelfTest), "--wait", d.wait.String()), all, nil)
	}
	if ctx.Err() != nil {
		return cmdline.WithExit(cmdline.ExitInterrupted, errors.New("interrupted"))
	}
	if d.app.Format == cmdline.FormatJSON {
		all = append(all, doctor.Facts(ctx, c)...)
	}
	return cmp.Or(err, d.app.printer().showHealth(append(all, verdicts...)))
}

// fabricToNeighbor tries RDMA between this host and another of its Slurm job or cluster.
func (d *doctorCommand) fabricToNeighbor(ctx context.Context) (all []doctor.Result) {
	notTried := func(status doctor.Status, why any) []doctor.Result {
		return []doctor.Result{{Check: doctor.CheckFabricHosts, Status: status, Detail: fmt.Sprint("not tried: ", why)}}
	}
	here, names := d.app.Env.Get("SLURMD_NODENAME"), []string(nil)
	nodes, launcher := batch.Product{}.Allocation(&d.app.Invocation).Nodes()
	for _, n := range nodes {
		names = append(names, n.Host)
	}
	if dirs, err := d.app.Dirs(); len(names) < 2 && err == nil {
		if c, err := local.Read(dirs); err == nil && local.Belongs(dirs) != "" && len(c.Nodes) > 0 {
			here, names, launcher = string(c.Nodes[0].Node), nil, nil
			for _, n := range c.Hosts {
				names = append(names, string(n))
			}
		}
	}
	if len(names) < 2 {
		return notTried(doctor.OK, "that takes a Slurm job with two nodes, a cluster, or -H")
	}
	i := max(slices.Index(names, here), 0)
	d.on.list = names[i] + "," + names[(i+1)%len(names)]
	o, err := d.on.options(&d.app.Invocation)
	if err != nil {
		return notTried(doctor.Warn, err)
	}
	if launcher != nil {
		o.Launcher = launcher
	}
	for _, f := range hosts.TryFabric(ctx, o) {
		all = append(all, f.Result)
	}
	return all
}

// tryFiles tries a file system from several hosts, or from this one alone.
func (d *doctorCommand) tryFiles(ctx context.Context) error {
	dir, err := filepath.Abs(d.files)
	if err == nil && !d.on.given() {
		d.on.list, err = os.Hostname()
	}
	if err != nil {
		return fmt.Errorf("find out where we are: %w", err)
	}
	o, err := d.on.options(&d.app.Invocation)
	if err != nil {
		return err
	}
	return d.app.printer().showHosts(hosts.TryFiles(ctx, o, dir, trial.Usual))
}

func (d *doctorCommand) config() (doctor.Config, error) {
	dirs, err := d.app.Dirs()
	if err != nil {
		return doctor.Config{}, err
	}
	exe, err := os.Executable()
	if err != nil {
		return doctor.Config{}, fmt.Errorf("find lam: %w", err)
	}
	return doctor.Config{
		Stage:   func(name string) []string { return []string{exe, "doctor", "--stage", name} },
		Runtime: dirs.Runtime, State: dirs.State,
	}, nil
}

// showHealth prints the checks, and below them the verdicts.
func (out printer) showHealth(all []doctor.Result) error {
	var err error
	switch first := slices.IndexFunc(all, func(r doctor.Result) bool { return r.Verdict }); {
	case out.Format == cmdline.FormatJSON:
		err = out.EmitJSON(all)
	case first < 0:
		err = out.showResults("CHECK", all)
	case first == 0:
		err = out.showResults("VERDICT", all)
	default:
		err = cmp.Or(out.showResults("CHECK", all[:first]), out.Say(""), out.showResults("VERDICT", all[first:]))
	}
	host, _ := os.Hostname() // the sentence holds without it
	if request := doctor.ForAdministrator(all, cmp.Or(selftest.ComputeNode(all), host)); err == nil && request != "" && out.Format != cmdline.FormatJSON {
		err = out.Say("\nTo your administrator: %q", request)
	}
	if err != nil {
		return err
	}
	if !doctor.Healthy(all) {
		return cmdline.WithExit(exitUnhealthy, nil)
	}
	return nil
}

// showResults prints a table; the cures follow it, where they have room.
func (out printer) showResults(title string, all []doctor.Result) error {
	rows := make([][]string, 0, len(all))
	for _, r := range all {
		rows = append(rows, []string{r.Check, out.paint(r.Status), r.Detail})
	}
	err := out.Emit(all, []string{title, out.paint("STATUS"), "DETAIL"}, rows)
	for _, r := range all {
		if err == nil && r.Cure != "" {
			err = out.Say("\n%s: %s", r.Check, r.Cure)
		}
	}
	return err
}

// paint colours a status on terminals. Every result has the same number of
// invisible bytes, so that columns stay aligned.
func (out printer) paint(s doctor.Status) string {
	if !out.Color {
		return string(s)
	}
	code := map[doctor.Status]string{doctor.OK: "32", doctor.Warn: "33", doctor.Missing: "31"}[s]
	return "\x1b[" + cmp.Or(code, "39") + "m" + string(s) + "\x1b[0m"
}
