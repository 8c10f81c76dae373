package tier

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

type attributes struct {
	testing.TB
	values []string
}

func (a *attributes) Attr(_, value string) { a.values = append(a.values, value) }

func TestSamplesRotateAndNameTheRest(t *testing.T) {
	all := strings.Fields("a b c d e f g")
	t.Setenv("LAM_TEST_SAMPLE", "1")
	seen, turns := map[string]bool{}, 0
	for seed := 1000; seed < 1003; seed++ {
		t.Setenv(SeedEnv, fmt.Sprint(seed))
		left := &attributes{TB: t}
		chosen := Names(left, 3, all...)
		if both := slices.Sorted(slices.Values(slices.Concat(chosen, left.values))); len(chosen) != 3 || !slices.Equal(both, all) {
			t.Errorf("seed %d: chose %v and left out %v", seed, chosen, left.values)
		}
		if again := Names(left, 3, all...); !slices.Equal(again, chosen) {
			t.Errorf("seed %d: %v, then %v", seed, chosen, again)
		}
		for _, name := range chosen {
			seen[name] = true
		}
		if Turn(left, "part") {
			turns++
		}
	}
	if len(seen) != len(all) || turns != 1 {
		t.Errorf("three seeds reach %v, and a part %d times", seen, turns)
	}
	t.Setenv("LAM_TEST_SAMPLE", "")
	if got := Names(t, 3, all...); !slices.Equal(got, all) || !Turn(t, "part") {
		t.Errorf("without a sample: %v", got)
	}
}
