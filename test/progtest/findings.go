package progtest

import "strings"

// HasOnlyFinding reports whether the messages of a job list findings, and each of them has a text.
func HasOnlyFinding(said, text string) bool {
	_, list, _ := strings.Cut(said, "undisturbed run; check:\n")
	found := false
	for line := range strings.Lines(list) {
		if !strings.HasPrefix(line, "  ") {
			break
		}
		if found = strings.Contains(line, text); !found {
			break
		}
	}
	return found
}
