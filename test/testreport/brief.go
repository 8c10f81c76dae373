package testreport

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// skipKinds sorts skips by their reasons; the first match counts.
var skipKinds = []struct {
	reason *regexp.Regexp
	text   string
}{
	{regexp.MustCompile(`LAM_\w+|\./run test`), "run only on request"},
	{regexp.MustCompile(`install|in \$?PATH`), "need software that is not installed (./run deps)"},
	{regexp.MustCompile(`history lacks`), "need the whole git history (git fetch --unshallow)"},
	{regexp.MustCompile(`(?i)only root|needs root|privilege|not permitted|permission denied|CAP_`), "need root"},
	{regexp.MustCompile(``), "do not apply to this kernel, processor or user"},
}

// countSkips says how many tests were skipped for which kind of reason.
func (s *Summary) countSkips(skips []string) {
	if len(skips) == 0 {
		return
	}
	fmt.Fprintln(s.w, "\nSkipped, which is no failure (LAM_TEST_VERBOSE=1 lists them):")
	for _, kind := range skipKinds {
		before := len(skips)
		skips = slices.DeleteFunc(skips, func(skip string) bool {
			_, why, _ := strings.Cut(skip, ": ")
			return kind.reason.MatchString(why)
		})
		if n := before - len(skips); n > 0 {
			fmt.Fprintf(s.w, "%6d  %s\n", n, kind.text)
		}
	}
}

// conclude says what the counts mean, and how to repeat the first test that failed.
func (s *Summary) conclude(c Counts) {
	if c.OK() {
		fmt.Fprintln(s.w, "\nAll tests that ran have passed.")
	}
	for _, key := range s.order {
		if t := s.tests[key]; t.state == "fail" {
			dir, _, _ := strings.Cut(t.pkg, " ")
			fmt.Fprintf(s.w, "\nThe whole output of each failure is above. To run the first one alone:\n    ./run test ./%s -run '^%s$'\n", dir, t.name)
			return
		}
	}
}

// listLeftOut prints the cases that tests have left out of a sample.
func (s *Summary) listLeftOut() {
	var lines []string
	for _, test := range slices.Sorted(maps.Keys(s.leftOut)) {
		lines = append(lines, test+": "+strings.Join(s.leftOut[test], ", "))
	}
	s.list("Cases left out of this sample", lines)
}
