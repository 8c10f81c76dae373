package kernel

import (
	"testing"

	"pgregory.net/rapid"
)

// TestRanges compares the set operations with ones on single pages.
func TestRanges(t *testing.T) {
	const pages = 40
	draw := func(t *rapid.T, name string) ([]Range, [pages]bool) {
		var set [pages]bool
		for i := range set {
			set[i] = rapid.Bool().Draw(t, name)
		}
		var list []Range
		for i := uint64(0); i < pages; i++ {
			if !set[i] {
				continue
			}
			// Sometimes touching ranges, as of neighbouring mappings.
			if k := len(list) - 1; k >= 0 && list[k].End == i && rapid.Bool().Draw(t, "join") {
				list[k].End++
			} else {
				list = append(list, Range{Start: i, End: i + 1})
			}
		}
		return list, set
	}
	expand := func(t *rapid.T, list []Range) (set [pages]bool) {
		at := uint64(0)
		for _, r := range list {
			if r.Start < at || r.End <= r.Start {
				t.Fatalf("%v does not ascend", list)
			}
			for at = r.Start; at < r.End; at++ {
				set[at] = true
			}
		}
		return set
	}
	rapid.Check(t, func(t *rapid.T) {
		a, as := draw(t, "a")
		b, bs := draw(t, "b")
		and, not := expand(t, Intersect(a, b)), expand(t, Subtract(a, b))
		for i := range pages {
			if and[i] != (as[i] && bs[i]) || not[i] != (as[i] && !bs[i]) {
				t.Fatalf("%v, %v: wrong at %d", a, b, i)
			}
		}
		if expand(t, Joined(a)) != as {
			t.Fatalf("normalize changed %v", a)
		}
	})
}
