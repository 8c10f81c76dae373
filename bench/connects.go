package bench

// The parts of networkParts that run on a local cluster.

import (
	"context"
	"fmt"
	"strconv"

	"github.com/lampause/lampause/lamd/boot/local"
)

// networkParts measure the default network between nodes. The part "hostnet" is all of them.
const networkParts = "steps connects quiet"

// Targets of networkParts: ratios, unless they have a unit.
const (
	stepsBar     = 1.1
	connectionMS = 0.5
)

// networkPart measures networkParts.
type networkPart struct{ s *speed }

// connects measures what one more connection costs, as the slope between a job with few and one with many.
func (p networkPart) connects(ctx context.Context, _ int) error {
	const pairs, few, many = 4, 25, 825 // of ranks, and the connections of each pair
	s := p.s
	if err := Build(ctx, s.dir, sockets); err != nil {
		return err
	}
	timed := func(count int, f findings) turn {
		words := []string{s.path(sockets), strconv.Itoa(count)}
		return s.ticking(load{}, 2*pairs, pairs, words, func(ctx context.Context, j *churning) error {
			held, err := local.Find(ctx, j.dirs())
			if err != nil {
				return err
			}
			usedMS := func() (sum float64) {
				for _, n := range held.Nodes {
					sum += Millis(cpuBelow(n.InitPID))
				}
				return sum
			}
			f.add("a connect with its accept", usedMS())
			if err := j.Vacate(ctx, j.run.ID, j.run); err != nil {
				return err
			}
			before := usedMS()
			_, err = j.resume(ctx)
			f.add("restoring a connection", usedMS()-before)
			return err
		})
	}
	low, high := findings{}, findings{}
	if err := s.inTurns(ctx, timed(few, low), timed(many, high)); err != nil {
		return err
	}
	for _, what := range []string{"a connect with its accept", "restoring a connection"} {
		var slope Sample
		for i, ms := range high[what].Values {
			slope.Add((ms - low[what].Values[i]) / (pairs * (many - few)))
		}
		s.judge("CPU for "+what, "ms", slope, connectionMS, fmt.Sprintf("<= %g", connectionMS), "of all processes of all nodes")
	}
	return nil
}
