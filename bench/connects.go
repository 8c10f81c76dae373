package bench

// The parts of networkParts that run on a local cluster.

import (
	"context"
	"fmt"
	"strconv"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/local"
)

// networkParts measure the default network between nodes. The part "hostnet" is all of them.
const networkParts = "steps connects quiet widestall"

// SwitchRelease is the commit of the last release in which the switch was the default.
const SwitchRelease = "2683f688"

// Targets of networkParts: ratios, unless they have a unit.
const (
	stepsBar     = 1.1
	connectionMS = 0.5
	hostStallBar = 0.6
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
		return s.ticking(load{network: job.NetworkHost}, 2*pairs, pairs, words, func(ctx context.Context, j *churning) error {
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

// wideStall compares the stall of full nodes with that of SwitchRelease, each in the network that a user gets.
func (p networkPart) wideStall(ctx context.Context, _ int) error {
	s := p.s
	if err := OpenMPI("").Build(ctx, s.dir, wide); err != nil {
		return err
	}
	timed := func(lam, network string, seconds *Sample) turn {
		return s.talking(load{lam: lam, network: network, program: wide, mb: 2}, 2, s.PerNode, func(ctx context.Context, j *churning) error {
			e, err := j.third(ctx) // on the switch, the second has promoted the connections
			seconds.Add(phases(e)["stall"] / 1000)
			return err
		})
	}
	var ours, theirs Sample
	turns := []turn{timed(s.Lam, job.NetworkHost, &ours), timed(s.SwitchReleaseLam, job.NetworkTap, &theirs)}
	if s.SwitchReleaseLam == "" {
		turns, s.broken[SwitchRelease] = turns[:1], "not at hand: -switch-release names its programs"
	}
	if err := s.inTurns(ctx, turns...); err != nil {
		return err
	}
	s.add(fmt.Sprintf("stall of 2 x %d ranks in a user's network", s.PerNode), "s", ours, "as lam events reports it")
	s.rival(SwitchRelease, ours, theirs, hostStallBar, "promoted connections")
	return nil
}
