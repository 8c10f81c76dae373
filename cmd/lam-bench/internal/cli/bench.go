package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/bench/eval"
	"github.com/lampause/lampause/bench/report"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/base/version"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/local"
	"github.com/lampause/lampause/mpi/mpilib/mpich"
)

const benchLong = `Measure NAS programs under their MPI's own launcher, under lampause, with one checkpoint,
and with a node loss and a restart. The results go to result.json, report.html and
report.md; docs/benchmarks.md has the method. It needs a core for each rank, and no
other jobs.

PROGRAM is bt, cg, ep, ft, is, lu, mg or sp, with a class, as in cg.B; the default is all
eight. lam builds its own versions with mpicc. To use NASA's:

  curl -L https://www.nas.nasa.gov/assets/npb/NPB3.4.4.tar.gz | tar xz
  cd NPB3.4.4/NPB3.4-MPI && cp config/make.def.template config/make.def
  for p in bt cg ep ft is lu mg sp; do make $p CLASS=B; done; lam bench --npb-bin bin

It boots a cluster inside this machine, unless you give --booted. On your own hosts,
losses and restarts are measured only with --fail-with, --revive-with and --reboot-with.
These shell commands run without a terminal, for up to 20 minutes, even after Ctrl-C.`

// resultFile is the file of an evaluation in the directory of its report.
const resultFile = "result.json"

// evaluation is one `lam bench`.
type evaluation struct {
	app           *App
	plan          eval.Plan
	classes       []string
	out, mpi      string
	quick, booted bool
	with          eval.Booted
}

func newBench(a *App) *cobra.Command {
	e := &evaluation{app: a}
	cmd := &cobra.Command{
		Use:     "bench [PROGRAM...]",
		Long:    benchLong,
		Example: "  lam bench --quick\n  lam bench cg lu --class B,C --nodes 4,8,16 --booted",
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, words []string) error {
			if !cmd.Flags().Changed("rounds") && e.quick {
				e.plan.Rounds = 3
			}
			if err := e.complete(words); err != nil {
				if len(words) > 0 && len(cmd.SuggestionsFor(words[0])) > 0 && len(words[0]) > len("cg.B") {
					return cmdline.UnknownCommand(cmd, words[0])
				}
				return cmdline.Usage("%w", err)
			}
			return e.run(cmd.Context())
		},
		SuggestionsMinimumDistance: 2,
	}
	f := cmd.Flags()
	f.BoolVar(&e.quick, "quick", false, "five programs of small classes, in three rounds")
	f.StringSliceVar(&e.classes, "class", nil, "classes of the programs that are named without one, of S W A B C")
	f.IntSliceVar(&e.plan.Nodes, "nodes", nil, "numbers of nodes (default: 2, 4, 8 and 16, as far as there is room)")
	f.IntVar(&e.plan.PerNode, "ppn", 1, "ranks on each host")
	f.IntVar(&e.plan.Rounds, "rounds", 5, "runs of each kind")
	f.StringVar(&e.plan.NPBBin, "npb-bin", "", "directory with programs of NASA's NPB-MPI, in place of lam's own")
	f.StringVar(&e.mpi, "mpi", "", "what lam's own programs are built with: mpich (default) or openmpi")
	f.StringVar(&e.out, "out", "lam-bench", "directory for the report, which all nodes have to see")
	f.BoolVar(&e.booted, "booted", false, "measure on the cluster that is up")
	f.StringVar(&e.with.Fail, "fail-with", "", "`COMMAND` that powers off host $NODE")
	f.StringVar(&e.with.Revive, "revive-with", "", "`COMMAND` that returns when host $NODE has rejoined")
	f.StringVar(&e.with.Reboot, "reboot-with", "", "`COMMAND` that halts the cluster and boots it again")
	cmd.AddCommand(newBenchCompare(a.printer()), newBenchReport(a.printer()), newBenchStory(a.printer()), newBenchScale(a), newBenchFabric(a))
	return cmd
}

// complete builds the plan from the command line.
func (e *evaluation) complete(words []string) (err error) {
	p := &e.plan
	switch {
	case p.Rounds < 1 || p.PerNode < 1 || slices.ContainsFunc(p.Nodes, func(n int) bool { return n < 1 }):
		return errors.New("--rounds, --nodes and --ppn are 1 or more")
	case !e.booted && e.with != eval.Booted{}:
		return errors.New("--fail-with, --revive-with and --reboot-with are for --booted")
	case (e.with.Fail == "") != (e.with.Revive == ""):
		return errors.New("--fail-with and --revive-with go together: every round needs its spare")
	case p.NPBBin != "" && e.mpi != "":
		return errors.New("--mpi is for lam's own programs; those of --npb-bin tell which MPI they have")
	case e.mpi == "openmpi":
		p.MPI = bench.OpenMPI("")
	case e.mpi == "mpich" || e.mpi == "":
		p.MPI = bench.MPICH()
	default:
		return fmt.Errorf("--mpi %q: mpich or openmpi", e.mpi)
	}
	all, classes := eval.Full, bench.Classes
	if e.quick {
		all = eval.Quick
	}
	if p.NPBBin != "" {
		classes = eval.NPBClasses
		if p.NPBBin, err = filepath.Abs(p.NPBBin); err != nil {
			return err
		}
		if all, err = eval.InNPB(p.NPBBin); err != nil {
			return fmt.Errorf("--npb-bin: %w", err)
		}
	}
	p.Programs, err = eval.Programs(words, e.classes, all, classes)
	return err
}

// findCluster tells the plan of the booted cluster, if that is to be used, and of this program.
func (e *evaluation) findCluster() (err error) {
	p := &e.plan
	if e.booted {
		if e.with.Client, err = e.app.Client(); err != nil {
			return err
		}
		e.with.Client.Old, p.Booted = false, &e.with
		dirs, _ := e.app.Dirs() // Client has asked for them
		c, err := local.Read(dirs)
		if err != nil {
			return fmt.Errorf("%w; lam boot starts one, and without --booted this command boots its own", err)
		}
		if len(c.Hosts) > 0 {
			e.with.Here = c.Nodes[0].Node
		}
	}
	p.Lam, err = cmdline.FindProgram("lam")
	return err
}

// place finds the cluster, and makes the directory in which programs are built and run.
func (e *evaluation) place() (err error) {
	p := &e.plan
	if err := e.findCluster(); err != nil {
		return err
	}
	if p.PerNode > 1 && e.with.Here == "" {
		return cmdline.Usage("--ppn is for hosts: inside one machine the MPI's own launcher cannot tell near ranks from far ones")
	}
	if _, err := os.Stat(filepath.Join(e.out, resultFile)); err == nil {
		return cmdline.Usage("%s has an evaluation already; choose another directory with --out, or remove it", e.out)
	}
	if err := os.MkdirAll(e.out, 0o755); err != nil {
		return cmdline.Usage("--out: %w", err)
	}
	if p.Work, err = os.MkdirTemp(e.out, "programs"); err == nil {
		p.Work, err = filepath.Abs(p.Work)
	}
	return err
}

func (e *evaluation) run(ctx context.Context) error {
	if err := e.place(); err != nil {
		return err
	}
	if m := bench.ThisMachine(); m.Busy() {
		e.app.Note("this machine is not quiet (load %.2f); what else runs on it will be in the figures", m.Load)
	}
	line := newProgressLine(e.app.Stderr)
	e.plan.Tell = func(p eval.Progress) { line.show(progressText(p)) }
	r, failed := e.plan.Run(ctx)
	line.end()
	_ = os.RemoveAll(e.plan.Work)
	if !slices.ContainsFunc(r.Cases, func(c *eval.Case) bool { return c.LamS.N > 0 }) {
		_ = os.Remove(e.out) // only if it is empty
		return benchExit(ctx, failed)
	}
	r.Lam = version.Build().String()
	if err := r.Write(filepath.Join(e.out, resultFile)); err != nil {
		return errors.Join(failed, err)
	}
	if err := e.app.printer().showEvaluation(r, e.out); err != nil {
		return errors.Join(failed, err)
	}
	return benchExit(ctx, failed)
}

// benchExit gives the error of a measurement its exit code.
func benchExit(ctx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return cmdline.WithExit(cmdline.ExitInterrupted, err)
	case errors.Is(err, bench.ErrTooFewCores):
		return cmdline.WithExit(job.ExitUsage, err)
	case errors.Is(err, eval.ErrTooFewNodes), errors.Is(err, eval.ErrBusy), errors.Is(err, mpich.ErrMissing), errors.Is(err, exec.ErrNotFound):
		return cmdline.WithExit(job.ExitNoNodes, err)
	}
	return err
}

func progressText(p eval.Progress) string {
	text := fmt.Sprintf("[%d/%d] %s", p.Done+1, p.All, p.What)
	switch {
	case p.Left >= 90*time.Second:
		text += fmt.Sprintf("; about %.0f min left", p.Left.Minutes())
	case p.Left > 0:
		text += fmt.Sprintf("; about %.0f s left", max(1, p.Left.Seconds()))
	}
	return text
}

// progressLine says on stderr what is going on: on a terminal in one line that changes,
// elsewhere line by line.
type progressLine struct {
	to           io.Writer
	before, stop string
}

func newProgressLine(stderr io.Writer) progressLine {
	if f, ok := stderr.(*os.File); ok && cmdline.IsTerminal(f) && os.Getenv("TERM") != "dumb" {
		return progressLine{to: stderr, before: "\r\x1b[K"}
	}
	return progressLine{to: stderr, stop: "\n"}
}

func (l progressLine) show(text string) { _, _ = fmt.Fprint(l.to, l.before, text, l.stop) }
func (l progressLine) end()             { _, _ = fmt.Fprint(l.to, l.before) }

// showEvaluation writes the report to dir and prints the main figures.
func (out printer) showEvaluation(r eval.Result, dir string) error {
	if err := report.Write(dir, r); err != nil {
		return err
	}
	t := report.Summary(r)
	if err := out.Emit(r, t[0], t[1:]); err != nil {
		return err
	}
	for _, why := range report.Missing(r) {
		out.Note("not measured: %s", why)
	}
	out.Note("the report is %s", filepath.Join(dir, report.HTML))
	return nil
}

// readEvaluation reads a result.json, or the one in a directory.
func readEvaluation(path string) (r eval.Result, dir string, err error) {
	if fi, err := os.Stat(path); err == nil && fi.IsDir() {
		path = filepath.Join(path, resultFile)
	}
	if r, err = eval.Read(path); err != nil {
		return r, "", cmdline.Usage("%w", err)
	}
	return r, filepath.Dir(path), nil
}

func newBenchReport(p printer) *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use:   "report RESULT",
		Short: "Make the report of an evaluation again",
		Long:  "Write report.html, report.md and the figures for a result.json, or for the one in a directory.",
		Args:  cmdline.Exactly("RESULT"),
		RunE: func(_ *cobra.Command, args []string) error {
			r, dir, err := readEvaluation(args[0])
			if err != nil {
				return err
			}
			dir = cmp.Or(out, dir)
			if err := os.MkdirAll(dir, 0o755); err != nil {
				return cmdline.Usage("--out: %w", err)
			}
			return p.showEvaluation(r, dir)
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "directory for the report (default: that of RESULT)")
	return cmd
}
