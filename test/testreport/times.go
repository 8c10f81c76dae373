package testreport

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// slowSeconds is the time from which a test gets a line of its own.
const slowSeconds = 5

// timing is how long a test function took.
type timing struct {
	test    string
	seconds float64
}

// clock times test functions, and prints the slow ones as they end: a package can take minutes.
// The time of go test itself leaves out parallel subtests.
func (s *Summary) clock(t *result, e event) {
	if strings.Contains(t.name, "/") {
		return
	}
	switch e.Action {
	case "run", "cont":
		t.began = e.Time
	case "pass", "fail":
		if seconds := max(e.Elapsed, e.Time.Sub(t.began).Seconds()); seconds >= slowSeconds {
			s.slow = append(s.slow, timing{t.pkg + " " + t.name, seconds})
			fmt.Fprintf(s.w, "      %s %s  %s  %.1fs\n", t.pkg, t.name, e.Action, seconds)
		}
	}
}

// listSlowest prints the 20 slowest tests.
func (s *Summary) listSlowest() {
	if len(s.slow) == 0 {
		return
	}
	slices.SortStableFunc(s.slow, func(a, b timing) int { return cmp.Compare(b.seconds, a.seconds) })
	fmt.Fprintln(s.w, "\nSlowest:")
	for _, t := range s.slow[:min(20, len(s.slow))] {
		fmt.Fprintf(s.w, "%8.1fs  %s\n", t.seconds, t.test)
	}
}
