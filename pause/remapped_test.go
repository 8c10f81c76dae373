package pause

import (
	"slices"
	"testing"

	"github.com/lampause/lampause/internal/kernel"
)

func TestMaybeMoved(t *testing.T) {
	// A letter is a mapping of one page table, and its sample; capitals are dirty throughout.
	layout := func(text string) (list []sampledMap) {
		for i, c := range text {
			if at, clean := uint64(i)*tableSpan, c >= 'a'; c != '-' {
				r := kernel.Range{Start: at, End: at + tableSpan}
				list = append(list, sampledMap{r, clean, map[uint64]sample{at: {uint64(c | ' '), clean}}})
			}
		}
		return list
	}
	for _, c := range []struct {
		name, before, now string
		want              []uint64
	}{
		{"nothing happens", "aab", "aab", nil},
		{"another is rewritten", "ab", "aC", nil},
		{"another is unmapped", "ab", "a-", nil},
		{"to a free place", "a-", "-a", []uint64{1}},
		{"over another", "abc", "-ac", []uint64{1}},
		{"over a similar one", "aac", "-ac", []uint64{1}},
		{"its place is used again", "aa", "Ba", []uint64{1}},
		{"in a chain", "baa", "-ba", []uint64{1, 2}},
		{"exchanged", "ab", "ba", []uint64{0, 1}},
	} {
		var got []uint64
		for _, r := range maybeMoved(layout(c.before), layout(c.now)) {
			got = append(got, r.Start/tableSpan)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
