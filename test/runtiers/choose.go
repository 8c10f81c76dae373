package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// unit is what a sample takes or leaves: a slow test function, or the quick tests of a package when they run again.
type unit struct {
	label, dir string // of its batch
	test       string
	race       bool
}

const quickTests = "(quick)"

func (u unit) String() string { return u.label + " " + u.test }

func (all inventory) unitOf(b batch, test string) unit {
	if slices.Contains(all[b.dir][quick], test) || slices.Contains(all[b.dir][final], test) {
		test = quickTests
	}
	return unit{label: b.label(), dir: b.dir, test: test, race: b.race}
}

func (all inventory) units(stages []stage) (units []unit) {
	for _, s := range stages {
		for _, b := range s.batches {
			for _, test := range b.tests {
				if u := all.unitOf(b, test); !slices.Contains(units, u) {
					units = append(units, u)
				}
			}
		}
	}
	return units
}

// only removes from stages what was not chosen.
func (all inventory) only(chosen choice, stages []stage) {
	for i := range stages {
		s := &stages[i]
		for k, b := range s.batches {
			s.batches[k].tests = slices.DeleteFunc(b.tests, func(test string) bool { return chosen[all.unitOf(b, test)] == leftOut })
		}
		s.batches = slices.DeleteFunc(s.batches, func(b batch) bool { return len(b.tests) == 0 })
	}
}

// choice says why each unit runs.
type choice map[unit]string

const (
	leftOut   = ""
	required  = "always"
	forChange = "for what has changed"
	bySeed    = "by the seed"
)

// sample chooses tests. The same fields give the same choice on every machine.
type sample struct {
	seed      uint64
	changed   []string // files
	seconds   int      // for what does not always run
	durations durations
}

// linkSeconds is what the first unit of a batch costs beyond its tests.
const linkSeconds = 3

// choose gives a third of the time to the seed alone, so that every test has its turn whatever changes. The rest goes
// to the tests that the change concerns most, and then to the seed again.
func (s sample) choose(units []unit) choice {
	chosen, linked, left := choice{}, map[string]bool{}, s.seconds
	first := left > 0 // it is taken at any cost: a test may be longer than every sample
	take := func(u unit, why string) {
		cost := s.durations.of(u)
		if !linked[u.label] {
			cost += linkSeconds
		}
		if chosen[u] == leftOut && (cost <= left || first) {
			chosen[u], linked[u.label], left, first = why, true, left-cost, false
		}
	}
	units = s.shuffled(units)
	concern := map[unit]int{}
	for _, u := range units {
		if concern[u] = u.concern(s.changed); u.required() {
			chosen[u], linked[u.label] = required, true
		}
	}
	reserved := left * 2 / 3
	for _, u := range units {
		if left > reserved {
			take(u, bySeed)
		}
	}
	slices.SortStableFunc(units, func(a, b unit) int { return concern[b] - concern[a] })
	for _, u := range units {
		if concern[u] == unrelated {
			take(u, bySeed)
		} else {
			take(u, forChange)
		}
	}
	return chosen
}

// shuffled returns the units in the order of the seed. A new test does not change the order of the others.
func (s sample) shuffled(units []unit) []unit {
	keys := map[unit][]byte{}
	for _, u := range units {
		sum := sha256.Sum256(fmt.Append(nil, s.seed, u))
		keys[u] = sum[:]
	}
	return slices.SortedFunc(slices.Values(units), func(a, b unit) int { return bytes.Compare(keys[a], keys[b]) })
}

// describe lists all units by why they run or do not.
func (s sample) describe(units []unit, chosen choice) string {
	var text strings.Builder
	units = slices.SortedFunc(slices.Values(units), func(a, b unit) int {
		return cmp.Or(cmp.Compare(a.label, b.label), cmp.Compare(a.test, b.test))
	})
	for _, why := range []string{required, forChange, bySeed, leftOut} {
		var list strings.Builder
		label, count, seconds := "", 0, 0
		for _, u := range units {
			if chosen[u] != why {
				continue
			}
			if u.label != label {
				label = u.label
				list.WriteString("\n   " + label + ":")
			}
			list.WriteString(" " + u.test)
			count, seconds = count+1, seconds+s.durations.of(u)
		}
		fmt.Fprintf(&text, "== %s: %d tests, about %d s%s\n", cmp.Or(why, "left out"), count, seconds, &list)
	}
	return strings.TrimSpace(text.String())
}
