package job

import (
	"encoding/json"
	"slices"
	"testing"
)

// TestNotesOfOtherReleases: bare texts and unknown kinds are read, and are not taken for harmless.
func TestNotesOfOtherReleases(t *testing.T) {
	var got []Note
	if err := json.Unmarshal([]byte(`["older", {"kind":"moon","text":"later"}, {"kind":"directory","text":"ours"}]`), &got); err != nil {
		t.Fatal(err)
	}
	if want := []Note{{"", "older"}, {"moon", "later"}, {NoteDirectory, "ours"}}; !slices.Equal(got, want) {
		t.Fatalf("%q, want %q", got, want)
	}
	for _, n := range got[:2] {
		if n.Kind.Severity() <= NoteDirectory.Severity() {
			t.Errorf("%q is taken for less than the worst", n)
		}
	}
}
