package progtest

import (
	"strings"
	"testing"
)

// WantSettled fails the test if one of the texts, which lampause wrote, has a finding of the second
// look after a restore. The outcome would hide it: a job rebuilds ranks whose rollback failed, and a
// restart goes on after a note.
func WantSettled(t testing.TB, texts ...string) {
	t.Helper()
	for _, text := range texts {
		for line := range strings.Lines(text) {
			if strings.Contains(line, "does not stay as it was set") {
				t.Errorf("a restore was not complete: %s", line)
				return
			}
		}
	}
}
