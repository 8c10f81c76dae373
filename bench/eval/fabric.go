package eval

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/job"
)

// FabricResult is what Plan.Fabric has measured.
type FabricResult struct {
	Nodes int     `json:"nodes"` // that reconnect; messages are timed between two
	Ranks int     `json:"ranks"`
	Wires []*Wire `json:"wires"`
}

// Wire has the figures for one value of mpirun --fabric.
type Wire struct {
	Fabric  string `json:"fabric"`
	Carried string `json:"carried"`           // as bench.FabricCounters.Carried, over all runs
	Warning string `json:"warning,omitempty"` // why it fell back to sockets

	ShortUS bench.Sample `json:"short_us"` // 8 bytes, one way
	LongUS  bench.Sample `json:"long_us"`  // 1 MiB

	// A message between all pairs of ranks: over open connections, and with closing them all first.
	ExchangeMS  bench.Sample `json:"exchange_ms"`
	ReconnectMS bench.Sample `json:"reconnect_ms"`

	said string // by all runs
}

// Fabric measures the wires of mpirun --fabric in turns, on so many nodes; 0 is all of a booted cluster, or two.
// It ignores the plan's programs and numbers of nodes.
//
// Expected errors: ErrBusy, ErrTooFewNodes, bench.ErrTooFewCores; those of the compiler and the jobs.
func (p *Plan) Fabric(ctx context.Context, nodes int) (r FabricResult, err error) {
	most, beyond, err := p.room(ctx)
	if err != nil {
		return r, err
	}
	if p.Booted != nil {
		nodes = cmp.Or(nodes, most)
	}
	if nodes = max(2, nodes); nodes > most {
		return r, fmt.Errorf("%d nodes: %w", nodes, beyond)
	}
	if err := p.MPI.Build(ctx, p.Work, bench.Trips, bench.Reconnect); err != nil {
		return r, err
	}
	s, err := p.enter(ctx, nodes)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, s.leave(ctx)) }()
	r = FabricResult{Nodes: nodes, Ranks: nodes * p.PerNode, Wires: []*Wire{{Fabric: job.FabricRDMA}, {Fabric: job.FabricSocket}, {Fabric: job.FabricOFI}}}
	count := len(r.Wires)
	for turn := range count * p.Rounds {
		w := r.Wires[(turn+turn/count)%count]
		if p.Tell != nil {
			p.Tell(Progress{Done: turn, All: count * p.Rounds, What: "--fabric " + w.Fabric})
		}
		err := w.measure(ctx, s, filepath.Join(p.Work, bench.Trips), 2, 1, map[string]*bench.Sample{"8 bytes": &w.ShortUS, "1048576 bytes": &w.LongUS})
		if err == nil {
			err = w.measure(ctx, s, filepath.Join(p.Work, bench.Reconnect), r.Ranks, p.PerNode, map[string]*bench.Sample{"connected": &w.ExchangeMS, "closed": &w.ReconnectMS})
		}
		if err != nil {
			return r, fmt.Errorf("--fabric %s: %w", w.Fabric, err)
		}
	}
	return r, nil
}

// measure runs a program over the wire, and adds its lines "NAME: VALUE" to the figures of those names.
func (w *Wire) measure(ctx context.Context, s *site, program string, ranks, perNode int, figures map[string]*bench.Sample) error {
	run, err := s.Start(ctx, filepath.Base(program), nil, "--fabric", w.Fabric, "--ckpt-interval", "off", "--bind-to", "none",
		"-n", strconv.Itoa(ranks), "-ppn", strconv.Itoa(perNode), "-x", "LAM_FABRIC_STATS=1", program)
	if err != nil {
		return err
	}
	o, err := bench.Good(run.Wait())
	if err != nil {
		return err
	}
	for name, sample := range figures {
		var value float64
		_, rest, _ := strings.Cut("\n"+o.Stdout, "\n"+name+": ")
		if _, err := fmt.Sscan(rest, &value); err != nil {
			return fmt.Errorf("no figure for %q in %q", name, o.Stdout)
		}
		sample.Add(value)
	}
	w.said += o.Stderr
	w.Carried = bench.SumFabricCounters(w.said).Carried()
	for line := range strings.Lines(o.Stderr) {
		if strings.Contains(line, "falls back to sockets") {
			w.Warning = cmp.Or(w.Warning, strings.TrimSpace(line))
		}
	}
	return nil
}
