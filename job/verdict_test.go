package job

import (
	"strings"
	"testing"
)

func TestVerdict(t *testing.T) {
	for kind, want := range map[NoteKind][2]int{ // under undo, and under a weaker policy
		NoteOverrun: {70, 70}, NoteState: {70, 70}, NoteOutput: {70, 70}, "of a later release": {70, 70},
		NoteDirectory: {70, 0}, NoteFile: {70, 0}, NoteOverwritten: {70, 0},
		NoteCallback: {70, 70}, "doubt": {70, 70}, "start-time": {70, 70}, // the last two are of earlier releases
		NoteAttribute: {}, NoteInfo: {}, NoteMore: {},
	} {
		notes := Notes(kind, "/run/out")
		if got := [2]int{Verdict(0, FilesUndo, notes), Verdict(0, FilesTruncate, notes)}; got != want {
			t.Errorf("%s: %v, want %v", kind, got, want)
		}
		if got := Verdict(3, FilesUndo, notes); got != 3 {
			t.Errorf("%s: the program's status 3 became %d", kind, got)
		}
		if text := FindingsText(FilesUndo, notes); strings.Contains(text, "/run/out") != (want[0] != 0) {
			t.Errorf("%s: %q", kind, text)
		}
	}
}
