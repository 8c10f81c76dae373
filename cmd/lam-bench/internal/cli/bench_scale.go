package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lampause/lampause/bench/scale"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// benchScale is what `lam bench scale` was asked for.
type benchScale struct {
	app          *App
	nodes, local []int
	rounds       int
	seed         uint64
	from         string
	hosts        scale.Model // the assumptions
}

// scaleReport is what `lam bench scale -o json` prints.
type scaleReport struct {
	Simulation bool           `json:"simulation"` // always true, so that it is not mistaken for a measurement
	Seed       uint64         `json:"seed"`
	Measured   scale.Measured `json:"measured"`
	Model      scale.Model    `json:"model"`
	Check      []scale.Result `json:"check"` // the measured clusters, simulated on this machine's cores
	Simulated  []scale.Result `json:"simulated"`
}

// scaleFormat is the version of that report, which --from reads.
const scaleFormat statefile.Format = 1

// maxSimulated bounds a simulation by its memory.
const maxSimulated = 16384

const benchScaleLong = `Measure small clusters on this machine, fit a model to them, and SIMULATE larger ones by
running the daemons' decision logic in virtual time. The program sleeps, so the figures
are the cost of coordination alone.

Columns:
  HOPS      from the leader to the farthest node
  LAUNCH    from the submission until all pods run
  EXCHANGE  from then until all pods have the ranks' addresses, as in MPI_Init
  BARRIER   a call to all pods, which sum their connections
  PAIR      pods pair their connections, with bytes in flight to all neighbours
  STALL     ranks are frozen for a checkpoint
  COMMIT    from the request until the checkpoint is in the log
  SEALED    until all nodes know of it
  DETECT    from a loss until it is in the log, without gossip
  RECOVERY  from then until all ranks run, without the wait for fencing
  LEASE     the slowest renewal; 500 ms are allowed
  TOO LATE  requests that timed out`

func newBenchScale(a *App) *cobra.Command {
	b := &benchScale{app: a}
	cmd := &cobra.Command{
		Use:   "scale",
		Short: "Simulate checkpoints and a recovery on thousands of nodes",
		Long:  benchScaleLong,
		Args:  cmdline.Exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := b.run(cmd.Context())
			if err != nil && cmd.Context().Err() != nil {
				return cmdline.WithExit(cmdline.ExitInterrupted, errors.New("interrupted"))
			}
			return err
		},
	}
	f := cmd.Flags()
	f.IntSliceVar(&b.nodes, "nodes", []int{16, 64, 256, 1024, 4096}, "sizes to simulate")
	f.IntSliceVar(&b.local, "local", []int{2, 4, 8, 16}, "sizes to measure on this machine")
	f.IntVar(&b.rounds, "rounds", 3, "losses of a node in each of these, with three checkpoints each")
	f.StringVar(&b.from, "from", "", "measure nothing, and take the measurements in this `file`, which -o json has printed")
	f.Float64Var(&b.hosts.LatencyUS, "latency-us", 25, "assumed time of a message between hosts, one way, in microseconds")
	f.Float64Var(&b.hosts.Gbits, "gbits", 10, "assumed speed of a host's link, in Gbit/s")
	f.IntVar(&b.hosts.Cores, "cores", 4, "assumed cores of a host that lampause can use")
	f.IntVar(&b.hosts.Ranks, "ranks", 128, "assumed ranks on each node, as far as a job may have them")
	f.IntVar(&b.hosts.PutBytes, "address-bytes", 400, "assumed size of the address that a rank publishes through PMI; 0 for none")
	f.IntVar(&b.hosts.Peers, "peers", 26, "assumed connections of each rank to ranks of other nodes")
	f.Uint64Var(&b.seed, "seed", 1, "chooses which node is lost, and when")
	return cmd
}

func (b *benchScale) run(ctx context.Context) (err error) {
	switch sizes := slices.Concat(b.nodes, b.local); {
	case len(b.nodes) == 0 || len(b.local) == 0 || slices.Min(sizes) < 2 || slices.Max(sizes) > maxSimulated:
		return cmdline.Usage("--nodes and --local: numbers from 2 to %d", maxSimulated)
	case b.rounds < 1 || b.hosts.Cores < 1 || !(b.hosts.Gbits > 0) || !(b.hosts.LatencyUS >= 0):
		return cmdline.Usage("--rounds, --cores and --gbits have to be more than 0, --latency-us 0 or more")
	case b.hosts.Ranks < 1 || b.hosts.Ranks > 1024 || b.hosts.PutBytes < 0 || b.hosts.PutBytes > 1024:
		return cmdline.Usage("--ranks: a number from 1 to 1024; --address-bytes: from 0 to 1024")
	case b.hosts.Peers < 0 || b.hosts.Peers > job.MaxRanks:
		return cmdline.Usage("--peers: a number from 0 to %d", job.MaxRanks)
	}
	r := scaleReport{Simulation: true, Seed: b.seed}
	if r.Measured, err = b.measure(ctx); err != nil {
		return err
	}
	if r.Measured.Pairing.Bytes == 0 && b.hosts.Peers > 0 {
		b.app.Note("%s has no costs of pairing, so ranks get no connections; measure again without --from", b.from)
		b.hosts.Peers = 0
	}
	if r.Model, r.Check, err = scale.Fit(ctx, b.hosts, r.Measured, b.seed); err != nil {
		return fmt.Errorf("fit the model: %w", err)
	}
	for _, n := range b.nodes {
		b.app.Note("simulating %d nodes", n)
		got, err := scale.Simulate(ctx, r.Model, n, b.seed)
		if errors.Is(err, scale.ErrStuck) { // which is a result, too
			b.app.Note("%v", err)
		} else if err != nil {
			return err
		}
		r.Simulated = append(r.Simulated, got)
	}
	if b.app.Format == cmdline.FormatJSON {
		return b.app.Emit(scaleFormat.Stamp(r), nil, nil)
	}
	return b.print(r)
}

// measure measures, or reads the measurements of an earlier run.
func (b *benchScale) measure(ctx context.Context) (scale.Measured, error) {
	if b.from == "" {
		lam, err := cmdline.FindProgram("lam")
		if err != nil {
			return scale.Measured{}, err
		}
		return scale.Measure(ctx, lam, b.local, b.rounds, func(n int) { b.app.Note("measuring %d nodes and a spare on this machine", n) })
	}
	var r scaleReport
	text, err := usertext.ReadResult(b.from)
	if err == nil {
		err = scaleFormat.Check("report", text)
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err == nil && (r.Measured.Cores < 1 || len(r.Measured.Clusters) == 0) {
		err = errors.New("it has no measurements")
	}
	if err != nil {
		return r.Measured, cmdline.Usage("--from %s: %v", b.from, err)
	}
	return r.Measured, nil
}

// print shows what is simulated, how well the model fits, and what is real, each under its title.
func (b *benchScale) print(r scaleReport) error {
	var simulated, traffic, fit, cores [][]string
	for _, s := range r.Simulated {
		simulated = append(simulated, simulatedRow(s))
		if s.MS != nil {
			traffic = append(traffic, trafficRow(s))
			cores = append(cores, []string{strconv.Itoa(s.Nodes), tenths(s.Cores.CheckpointMS), tenths(s.Cores.RecoveryMS), tenths(s.Cores.SecondMS)})
		}
	}
	for _, s := range r.Check {
		row := []string{strconv.Itoa(s.Nodes)}
		for _, name := range []string{scale.Barrier, scale.Stall, scale.Commit, scale.Detect, scale.Recovery} {
			row = append(row, tenths(r.Measured.Clusters[s.Nodes][name])+" / "+tenths(s.MS[name]))
		}
		fit = append(fit, row)
	}
	m := r.Model
	for _, t := range []struct {
		title, header string
		rows          [][]string
	}{
		{
			fmt.Sprintf("SIMULATION, times in ms. Assumed: %g us one way, %g Gbit/s, %d cores and up to %d ranks on each host, with %d remote peers each.\nMeasured: %.0f us for a message and %.1f ns for a byte at each end, %s of image for each node, %.1f us to pair an end of a connection.",
				m.LatencyUS, m.Gbits, m.Cores, m.Ranks, m.Peers, m.MessageUS, m.ByteNS, job.SizeText(int64(m.ImageBytes)), (m.Pairing.SumNS+m.Pairing.ExchangeNS)/1000),
			"NODES,HOPS,LAUNCH,EXCHANGE,BARRIER,PAIR,STALL,COMMIT,SEALED,DETECT,RECOVERY,LEASE,TOO LATE", simulated,
		},
		{"\nSimulated messages and bytes of the leader / bytes between all nodes, without leases.", "NODES,RANKS,LAUNCH,EXCHANGE,CHECKPOINT,RECOVERY", traffic},
		{fmt.Sprintf("\nThe fit: measured / simulated, in ms, with all nodes on %d cores.", r.Measured.Cores), "NODES,BARRIER,STALL,COMMIT,DETECT,RECOVERY", fit},
		{"\nMeasured on this machine: processor time of the leader's real code, in ms. It comes on top.", "NODES,CHECKPOINT,RECOVERY,EVERY SECOND", cores},
	} {
		if err := errors.Join(b.app.Say("%s", t.title), b.app.EmitTable(strings.Split(t.header, ","), t.rows)); err != nil {
			return err
		}
	}
	return nil
}

func simulatedRow(s scale.Result) []string {
	row := []string{strconv.Itoa(s.Nodes), strconv.Itoa(max(s.Depth, 1))}
	if s.MS == nil {
		return append(row, "", "", "", "", "", "", "", "", "", "", strings.Join(append(s.Late, "stuck"), ","))
	}
	for _, name := range []string{scale.Launch, scale.Exchange, scale.Barrier, scale.Pair, scale.Stall, scale.Commit, scale.Sealed, scale.Detect, scale.Recovery, scale.Lease} {
		row = append(row, tenths(s.MS[name]))
	}
	return append(row, strings.Join(s.Late, ","))
}

func trafficRow(s scale.Result) []string {
	row := []string{strconv.Itoa(s.Nodes), strconv.Itoa(s.Ranks)}
	for _, t := range []scale.Traffic{s.Launch, s.Exchange, s.Checkpoint, s.Recovery} {
		row = append(row, fmt.Sprintf("%d msgs, %s / %s", t.Messages, job.SizeText(int64(t.Bytes)), job.SizeText(int64(t.AllBytes))))
	}
	return row
}

func tenths(v float64) string { return strconv.FormatFloat(v, 'f', 1, 64) }
