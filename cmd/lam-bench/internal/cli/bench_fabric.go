package cli

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/bench/eval"
	"github.com/lampause/lampause/bench/report"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/job"
)

const benchFabricLong = `Measure mpirun --fabric rdma, socket and ofi in turns, and print the medians. Run it
with --booted, in a directory that all hosts see. The MPI must load libfabric.so.1.

Columns:
  CARRIED BY  what the messages really took between nodes: verbs, ofi, sockets, both or neither
  8 B, 1 MB   one way between two nodes
  EXCHANGE    a message between all pairs of ranks
  RECONNECT   the same, but all ranks first close their connections, as for a checkpoint`

func newBenchFabric(a *App) *cobra.Command {
	e := &evaluation{app: a}
	var nodes int
	cmd := &cobra.Command{
		Use:     "fabric",
		Short:   "Measure messages over RDMA, and the cost of reconnecting",
		Long:    benchFabricLong,
		Example: "  lam bench fabric --booted --ppn 32",
		Args:    cmdline.Exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if e.plan.Rounds < 1 || e.plan.PerNode < 1 || cmd.Flags().Changed("nodes") && nodes < 2 {
				return cmdline.Usage("--rounds and --ppn are 1 or more, and --nodes 2 or more")
			}
			return e.runFabric(cmd.Context(), nodes)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&e.booted, "booted", false, "measure on the cluster that is up, not on one inside this machine")
	f.IntVar(&nodes, "nodes", 0, "nodes that reconnect (default: all with --booted, else 2)")
	f.IntVar(&e.plan.PerNode, "ppn", 1, "ranks on each host that reconnect")
	f.IntVar(&e.plan.Rounds, "rounds", 5, "runs of each kind")
	f.StringVar(&e.mpi, "mpicc", "", "the MPI's C `compiler` (default: $MPICC, or mpicc)")
	return cmd
}

func (e *evaluation) runFabric(ctx context.Context, nodes int) error {
	p := &e.plan
	if err := e.findCluster(); err != nil {
		return err
	}
	if p.PerNode > 1 && e.with.Here == "" {
		return cmdline.Usage("--ppn is for hosts: inside one machine, use --nodes")
	}
	work, err := os.MkdirTemp(".", "lam-bench")
	if err != nil {
		return cmdline.Usage("the programs are built in the working directory: %w", err)
	}
	defer func() { _ = os.RemoveAll(work) }()
	if p.Work, err = filepath.Abs(work); err != nil {
		return err
	}
	p.MPI = bench.OpenMPI("").WithCompiler(cmp.Or(e.mpi, os.Getenv("MPICC"), "mpicc"))
	line := newProgressLine(e.app.Stderr)
	p.Tell = func(p eval.Progress) { line.show(progressText(p)) }
	r, err := p.Fabric(ctx, nodes)
	line.end()
	if err != nil {
		return benchExit(ctx, err)
	}
	return e.app.printer().showFabric(r)
}

func (out printer) showFabric(r eval.FabricResult) error {
	median := func(s bench.Sample, unit string) string { return report.Number(s.Median) + " " + unit }
	var rows [][]string
	for _, w := range r.Wires {
		if w.Fabric == job.FabricRDMA && w.Carried != "verbs" {
			out.Note("these are not figures of RDMA: %s", cmp.Or(w.Warning, "see lam doctor"))
		}
		if w.Fabric == job.FabricOFI && w.Carried != job.FabricOFI {
			out.Note("these are not figures of the site's libfabric: %s", cmp.Or(w.Warning, "see lam doctor"))
		}
		rows = append(rows, []string{
			w.Fabric, w.Carried, median(w.ShortUS, "us"), median(w.LongUS, "us"),
			strconv.Itoa(r.Ranks), median(w.ExchangeMS, "ms"), median(w.ReconnectMS, "ms"),
		})
	}
	return out.Emit(r, []string{"FABRIC", "CARRIED BY", "8 B", "1 MB", "RANKS", "EXCHANGE", "RECONNECT"}, rows)
}
