package intercept

import (
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

// fileRules are about as long as those of the journal.
func fileRules() ruleSet {
	watch := func(first, last int) []Rule {
		return slices.Repeat([]Rule{On(unix.SYS_WRITE, AtLeast(0, uint32(first)), AtMost(0, uint32(last)))}, 16)
	}
	return ruleSet{append(watch(FirstWatched, LastWatched), slices.Repeat([]Rule{On(unix.SYS_UNLINKAT)}, 56)...), watch}
}

func TestFillGaps(t *testing.T) {
	n := numbers{}
	for i := 1; i <= mostRuns; i++ {
		n = n.with(numbers{{10*i + 1, 10*i + 2}, {10 * i, 10 * i}, {10*i + 1, 10*i + 1}})
	}
	if got := n.fillGaps(); len(n) != mostRuns || !slices.Equal(got, n) {
		t.Errorf("%v became %v", n, got)
	}
	if got, want := n.with(numbers{{24, 24}}).fillGaps(), n.with(numbers{{23, 24}}); !slices.Equal(got, want) {
		t.Errorf("one run more: got %v, want %v", got, want)
	}
}

// TestFiltersNeverRunOut: each of 128 shells starts steps with a large file, and every step gets its number watched.
func TestFiltersNeverRunOut(t *testing.T) {
	const shells = 128
	for name, c := range map[string]struct {
		number   func(step int) int
		watchAll bool
	}{
		"one number":    {number: func(int) int { return 3 }},
		"five numbers":  {number: func(step int) int { return 10 + step%5*10 }},
		"neighbours":    {func(step int) int { return 3 + step }, true},
		"far from each": {func(step int) int { return 3 + step*step }, true},
	} {
		t.Run(name, func(t *testing.T) {
			now, base := &filters{}, fileRules()
			for step := range 1000 {
				fd, inherited, young := c.number(step), now.of[process{pid: step % shells}], process{pid: shells + step}
				if inherited.watch(fd) {
					continue
				}
				needs := map[process]numbers{young: now.union.with(numbers{{fd, fd}})}
				for pid := range shells {
					needs[process{pid: pid}] = now.of[process{pid: pid}]
				}
				now = now.nextGeneration(needs, base)
				if now == nil || now.added > mostAdded || !announces(now.of[young].rules(base), unix.SYS_WRITE, [6]uint64{uint64(fd)}) {
					t.Fatalf("step %d cannot write to %d", step, fd)
				}
				if step == 0 && now.of[process{}].watch(fd) {
					t.Error("the first large file makes other processes pay")
				}
			}
			var r refilter
			r.now.Store(now)
			if notes := append(r.takeNotes(), r.takeNotes()...); len(notes) > 1 || (len(notes) == 1) != c.watchAll || now.union.watch(2) {
				t.Errorf("%v are watched, with the notes %q", now.union, notes)
			}
		})
	}
}

func TestLastFilterFits(t *testing.T) {
	base, needs := fileRules(), map[process]numbers{{}: {{5, 5}}}
	length := len(filter(allNumbers().rules(base), 0))
	for room, want := range map[int]numbers{2 * length: {{5, 5}}, 2*length - 1: allNumbers(), length: allNumbers(), length - 1: nil} {
		var got numbers
		if next := (&filters{added: mostAdded - room}).nextGeneration(needs, base); next != nil {
			got = next.common
		}
		if !slices.Equal(got, want) {
			t.Errorf("with room for %d instructions: got %v, want %v", room, got, want)
		}
	}
}
