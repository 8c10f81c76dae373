package eval

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/lampause/lampause/bench"
)

// Change is one figure of one case in two evaluations. Less is better in all figures.
type Change struct {
	Case   string  `json:"case"`
	What   string  `json:"what"`
	Unit   string  `json:"unit"`
	Before float64 `json:"before"` // means
	After  float64 `json:"after"`
	P      float64 `json:"p"`      // how likely noise alone makes such a difference
	Beyond bool    `json:"beyond"` // it is more than noise, and large enough to matter
}

// Comparison is what Compare finds.
type Comparison struct {
	Changes []Change `json:"changes"` // of all figures that both have from two runs or more
	Notes   []string `json:"notes"`   // what was not compared, and how the two setups differ
}

const (
	// falseAlarms bounds the share of reported changes that are noise. Among a hundred
	// figures some always look odd, so the bar rises with their number (Benjamini and
	// Hochberg, 1995).
	falseAlarms = 0.05

	// leastChange filters out tiny changes that are significant only because a figure repeats so well,
	// as sizes do.
	leastChange = 0.02
)

type figure struct {
	what, unit string
	sample     bench.Sample
}

// figures includes those of the MPI's own launcher: if they change, the machine has changed.
func (c *Case) figures() []figure {
	return []figure{
		{"run time, own launcher", "s", c.PlainS},
		{"run time, lampause", "s", c.LamS},
		{"lampause / own launcher", "", c.Ratio()},
		{"cost of a checkpoint", "s", c.CostS},
		{"checkpoint until committed", "s", c.DurableS},
		{"ranks held up", "ms", c.HeldMS},
		{"stall", "ms", c.StallMS},
		{"first image", "MB", c.FirstMB},
		{"next image", "MB", c.NextMB},
		{"detection", "ms", c.Recovery["detect"]},
		{"fence", "ms", c.Recovery["fence"]},
		{"job pause", "ms", c.PauseMS},
		{"restart", "ms", c.RestartMS},
		{"new runtime", "ms", c.RebootMS},
	}
}

// Compare says which figures differ between two evaluations by more than their noise.
func Compare(a, b Result) Comparison {
	out := Comparison{Notes: unlike(a, b)}
	few := 0
	for _, before := range a.Cases {
		after := b.find(before)
		if after == nil {
			continue
		}
		theirs := after.figures()
		for i, f := range before.figures() {
			x, y := f.sample, theirs[i].sample
			if min(x.N, y.N) >= 2 {
				out.Changes = append(out.Changes, Change{Case: before.Name(), What: f.what, Unit: f.unit, Before: x.Mean(), After: y.Mean(), P: bench.Chance(x, y)})
			} else if max(x.N, y.N) > 0 {
				few++
			}
		}
	}
	if few > 0 {
		out.Notes = append(out.Notes, fmt.Sprintf("%d figures are not compared: it takes two rounds or more in both to know the noise", few))
	}
	bar := significant(out.Changes)
	for i, c := range out.Changes {
		out.Changes[i].Beyond = c.P <= bar && math.Abs(c.After-c.Before) > leastChange*math.Abs(c.Before)
	}
	return out
}

// significant returns the greatest P that still counts; a negative one if none does.
func significant(changes []Change) float64 {
	sorted := slices.SortedFunc(slices.Values(changes), func(a, b Change) int { return cmp.Compare(a.P, b.P) })
	for i, c := range slices.Backward(sorted) {
		if c.P <= falseAlarms*float64(i+1)/float64(len(sorted)) {
			return c.P
		}
	}
	return -1
}

// find returns the case that is the same program on the same ranks as like, or nil.
func (r Result) find(like *Case) *Case {
	for _, c := range r.Cases {
		if c.Program == like.Program && c.Nodes == like.Nodes && c.Ranks == like.Ranks && c.NPB == like.NPB {
			return c
		}
	}
	return nil
}

// unlike lists what differs besides the figures.
func unlike(a, b Result) []string {
	notes := []string{}
	differ := func(what string, x, y any) {
		if note := fmt.Sprintf("%s: %v, then %v", what, x, y); x != y && !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
	}
	differ("processor", a.Machine.CPU, b.Machine.CPU)
	differ("cores", a.Machine.Cores, b.Machine.Cores)
	differ("kernel", a.Machine.Kernel, b.Machine.Kernel)
	differ("as root", a.Machine.Root, b.Machine.Root)
	differ("cluster", a.Cluster, b.Cluster)
	for _, c := range a.Cases {
		if other := b.find(c); other == nil {
			notes = append(notes, c.Name()+" is only in the first")
		} else {
			differ("MPI", c.MPI, other.MPI)
		}
	}
	for _, c := range b.Cases {
		if a.find(c) == nil {
			notes = append(notes, c.Name()+" is only in the second")
		}
	}
	return notes
}
