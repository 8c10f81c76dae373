package journal

import (
	"testing"

	"github.com/lampause/lampause/journal/internal/record"
)

// A file that the program removed has a name beside those that it can make files at.
func TestRemoved(t *testing.T) {
	for path, want := range map[string]string{
		"/data/.lampause-k/epoch-3/files/0a1b":     "/data/0a1b",
		"/data/run/.lampause-k/epoch-3/files/0a1b": "/data/run/0a1b",
		"/data/run/a":            "",
		"/data/run/.lampausen/a": "",
	} {
		if got := record.Removed(path); got != want {
			t.Errorf("%s: %q, want %q", path, got, want)
		}
	}
}
