package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The marks of package tier. Tests marked final are the end of the quick tier.
const (
	quick   = "quick"
	final   = "final"
	engine  = "engine"
	cluster = "cluster"
	site    = "site"
)

// exclusive are packages whose tests start MPI ranks, which poll, restart servers that want their
// ports back, or wait for a browser. They get two cores to themselves.
var exclusive = []string{
	"bench", "bench/story", "cmd/lam", "batch/internal/proctool", "test/e2e", "test/scripts", "lamd/boot/local", "lamd/pod", "cli/web",
}

// oneUser are packages that are not tested again as an ordinary user: they change users themselves, or
// only compute. All others are, so that a new or moved package cannot be forgotten.
var oneUser = []string{
	"cmd/lam", "test/e2e", "lamd/boot/local", "lamd/pod",
	"bench/eval", "bench/report", "bench/scale", "test/compat", "test/runtiers", "test/policy",
	"membership", "membership/tree", "scheduler", "scheduler/conduct",
}

// sourceOnly are packages whose tests read the source instead of running it. The race detector only slows them down.
var sourceOnly = []string{"test/compat", "test/policy"}

// batch is one `go test` of one package.
type batch struct {
	dir    string
	tier   string
	tests  []string
	asUser bool
	race   bool // a second run, with the race detector
}

// label is the name of the batch in reports and in the list of allowed skips.
func (b batch) label() string {
	if b.asUser {
		return b.dir + " as user"
	}
	if b.race {
		return b.dir + " with race"
	}
	return b.dir
}

// pattern is the argument of -run.
func (b batch) pattern() string { return "^(" + strings.Join(b.tests, "|") + ")$" }

// stage is a set of batches that may run side by side.
type stage struct {
	batches   []batch
	exclusive bool
}

// plan returns the stages of a tier, in order. With secondUser, the engine tier ends with its own
// tests and the quick ones as an ordinary user.
func (all inventory) plan(tier string, secondUser bool) ([]stage, error) {
	switch tier {
	case quick:
		return append(all.stages(false, quick), all.stages(false, final)...), nil
	case engine:
		if secondUser {
			return append(all.stages(false, engine), all.stages(true, engine, quick)...), nil
		}
	case cluster, site:
	default:
		return nil, fmt.Errorf("there is no tier %q: choose from quick, engine, cluster and site", tier)
	}
	return all.stages(false, tier), nil
}

// raceStages returns the quick tests again, for a run that otherwise lacks the race detector.
func (all inventory) raceStages() []stage {
	stages := all.stages(false, quick)
	for i := range stages {
		s := &stages[i]
		s.batches = slices.DeleteFunc(s.batches, func(b batch) bool { return slices.Contains(sourceOnly, b.dir) })
		for k := range s.batches {
			s.batches[k].race = true
		}
	}
	return stages
}

// stages returns the tests that have one of the marks, the exclusive packages last.
func (all inventory) stages(asUser bool, marks ...string) []stage {
	shared, alone := stage{}, stage{exclusive: true}
	for _, dir := range slices.Sorted(maps.Keys(all)) {
		b := batch{dir: dir, tier: marks[0], asUser: asUser}
		for _, mark := range marks {
			b.tests = append(b.tests, all[dir][mark]...)
		}
		switch {
		case len(b.tests) == 0, asUser && slices.Contains(oneUser, dir):
		case slices.Contains(exclusive, dir):
			alone.batches = append(alone.batches, b)
		default:
			shared.batches = append(shared.batches, b)
		}
	}
	// Large packages first, so that none of them runs by itself at the end.
	slices.SortStableFunc(shared.batches, func(a, b batch) int { return len(b.tests) - len(a.tests) })
	return []stage{shared, alone}
}
