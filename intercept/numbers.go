package intercept

import (
	"cmp"
	"math"
	"slices"
)

// A filter knows a descriptor by its number alone, and must not hold up messages. So files that may be changed
// in place get numbers that sockets seldom have, and calls on these are announced. They are below FD_SETSIZE
// and the usual RLIMIT_NOFILE, and are not numbers that programs tend to choose. Checkpoints contain them.
const (
	FirstWatched = 920
	LastWatched  = 983
)

// AlwaysWatched reports whether every filter watches a descriptor number.
func AlwaysWatched(fd int) bool { return FirstWatched <= fd && fd <= LastWatched }

// numbers are the descriptors that a filter watches beside FirstWatched to LastWatched. The runs ascend, and do not touch.
type numbers []run

// run is a range of descriptor numbers, with both ends.
type run struct{ first, last int }

// allNumbers leaves out only the standard streams.
func allNumbers() numbers { return numbers{{3, math.MaxInt32}} }

func (n numbers) watch(fd int) bool {
	return AlwaysWatched(fd) || slices.ContainsFunc(n, func(r run) bool { return r.first <= fd && fd <= r.last })
}

func (n numbers) with(more []run) (union numbers) {
	for _, r := range slices.SortedFunc(slices.Values(slices.Concat(n, more)), func(a, b run) int { return cmp.Compare(a.first, b.first) }) {
		if i := len(union) - 1; i >= 0 && r.first <= union[i].last+1 {
			union[i].last = max(union[i].last, r.last)
		} else {
			union = append(union, r)
		}
	}
	return union
}

// fillGaps returns n with as many of its smallest gaps as it takes to leave mostRuns.
func (n numbers) fillGaps() numbers {
	var gaps []run
	for i := 1; i < len(n); i++ {
		gaps = append(gaps, run{n[i-1].last + 1, n[i].first - 1})
	}
	slices.SortStableFunc(gaps, func(a, b run) int { return cmp.Compare(a.last-a.first, b.last-b.first) })
	return n.with(gaps[:max(0, len(n)-mostRuns)])
}

// ruleSet is what filters are made of.
type ruleSet struct {
	base  []Rule                       // of the handlers
	watch func(first, last int) []Rule // Config.Watch
}

// rules returns those of a filter that watches n.
func (n numbers) rules(set ruleSet) (all []Rule) {
	for _, r := range n {
		all = append(all, set.watch(r.first, r.last)...)
	}
	return append(all, set.base...)
}
