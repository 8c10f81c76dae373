package progtest

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// refusal matches what a batch job and a cluster's events say of a checkpoint that the state of the program prevents.
var refusal = regexp.MustCompile(`(not checkpointed: |checkpoint\.abandoned).*(pause: refused: |there are obstacles:|stream: rank )`)

// The leader refuses a checkpoint that meets a connection while it opens or closes, and tries again. Its event lacks
// the words that say so. The user is warned after mostUnpaired such refusals in a row.
const (
	unpaired     = `"reason":"stream: rank `
	mostUnpaired = 5
)

// WantNoRefusal fails the test if text, which lampause wrote, tells of a refused checkpoint whose reason has
// none of the expected texts. Equal results would hide it: the job goes on, or returns to an older checkpoint.
// Refusals that last only for a moment are accepted.
func WantNoRefusal(t testing.TB, text string, expected ...string) {
	t.Helper()
	expected = append([]string{"trying again may succeed", " has ended"}, expected...)
	inARow := 0
	for line := range strings.Lines(strings.ReplaceAll(text, "\n  ", " ")) { // a list of obstacles is indented
		if strings.Contains(line, "checkpoint.committed") {
			inARow = 0
		} else if strings.Contains(line, unpaired) {
			if inARow++; inARow < mostUnpaired {
				continue
			}
		}
		if refusal.MatchString(line) && !slices.ContainsFunc(expected, func(s string) bool { return strings.Contains(line, s) }) {
			t.Errorf("a checkpoint was refused: %s", line)
			return
		}
	}
}
