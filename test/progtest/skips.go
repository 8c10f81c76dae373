package progtest

import (
	"regexp"
	"strings"
	"testing"
)

// SkipPart reports that a part of a test is left out, as a skipped subtest; the test goes on. CI
// accepts only the skips on its list, so nothing may be left out without one.
func SkipPart(t *testing.T, part, why string) {
	t.Helper()
	t.Run(part, func(t *testing.T) { t.Skip(why) })
}

// RelaySkips reports the skips of a test binary that the test has run with -test.v, and fails the
// test if that ran nothing. Its exit status tells neither.
func RelaySkips(t *testing.T, output []byte) {
	t.Helper()
	if !strings.Contains(string(output), "=== RUN") {
		t.Fatalf("the child process ran no test:\n%s", output)
	}
	for name, why := range skipsIn(string(output)) {
		SkipPart(t, name, why)
	}
}

// verboseLine matches the lines of -test.v that name the running test, skip one, or log a message.
var verboseLine = regexp.MustCompile(`(?m)^(?:=== \w+ +(\S+)| *--- SKIP: (\S+)|    \w+\.go:\d+: (.*))`)

// skipsIn returns the last message of each skipped test.
func skipsIn(output string) map[string]string {
	skips, last, running := map[string]string{}, map[string]string{}, ""
	for _, m := range verboseLine.FindAllStringSubmatch(output, -1) {
		switch {
		case m[1] != "":
			running = m[1]
		case m[2] != "":
			skips[m[2]] = last[m[2]]
		default:
			last[running] = m[3]
		}
	}
	return skips
}
