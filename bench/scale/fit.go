package scale

import (
	"context"
	"maps"
	"slices"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/internal/api/podapi"
)

// part ties work of the model to the figure that shows it.
type part struct {
	work, figure string
	all          bool // there is as much of it as there are nodes
}

func parts() []part {
	return []part{
		{string(podapi.OpFreeze), "freeze", true},
		{string(podapi.OpCaptureSend), "capture", true},
		{string(podapi.OpCaptureRecv), Barrier, true},
		{string(podapi.OpResume), "resume", true},
		{string(podapi.OpWrite), "pod", true},
		{workReplica, "replica", true},
		{workLog, "agree", false},
		{string(podapi.OpStop), "stop", true},
		{workStart, "start", false},
		{workStage, "stage", false},
		{string(podapi.OpFiles), "files", true},
		{string(podapi.OpRollback), "rollback", true},
		{string(podapi.OpRestore), "restore", false},
		{string(podapi.OpRelease), "release", true},
	}
}

// fitRounds is how often the costs are corrected: parts overlap, and take cores from each other.
const fitRounds = 8

// Fit returns m with what was measured, and with the Work that makes simulations of the measured
// clusters come closest to them. It returns those simulations, too.
//
// Nodes in one machine take turns on its cores. So what grows with the number of turns is a node's
// processor time, and the rest is waiting; real hosts take both once, side by side. Where no
// cluster has more nodes than the machine has cores, all counts as waiting.
//
// Expected errors: those of Simulate.
func Fit(ctx context.Context, m Model, seen Measured, seed uint64) (Model, []Result, error) {
	m.MessageUS, m.ByteNS, m.ImageBytes, m.Work = seen.MessageUS, seen.ByteNS, seen.ImageBytes, map[string]Cost{}
	m.Pairing = seen.Pairing
	sizes := slices.Sorted(maps.Keys(seen.Clusters))
	for round := 0; ; round++ {
		var check []Result
		for _, n := range sizes {
			r, err := Simulate(ctx, m.local(seen.Cores), n, seed)
			if err != nil {
				return m, nil, err
			}
			check = append(check, r)
		}
		if round == fitRounds {
			return m, check, nil
		}
		for _, p := range parts() {
			m.Work[p.work] = p.correct(m.Work[p.work], seen, check)
		}
	}
}

// correct returns the cost that explains what simulations with c have missed. None is below 0.
func (p part) correct(c Cost, seen Measured, check []Result) Cost {
	var turns, ms []float64
	var xx, xy, sum float64
	for _, r := range check {
		x := 1.0
		if p.all {
			x = float64((r.Nodes + seen.Cores - 1) / seen.Cores)
		}
		y := c.WaitMS + c.CPUMS*x + seen.Clusters[r.Nodes][p.figure] - r.MS[p.figure]
		turns, ms = append(turns, x), append(ms, y)
		xx, xy, sum = xx+x*x, xy+x*y, sum+y
	}
	switch line := bench.Fit(turns, ms); {
	case line.Slope <= 0:
		return Cost{WaitMS: max(sum/float64(len(ms)), 0)}
	case line.Intercept < 0:
		return Cost{CPUMS: max(xy/xx, 0)}
	default:
		return Cost{CPUMS: line.Slope, WaitMS: line.Intercept}
	}
}
