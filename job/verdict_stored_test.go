package job

import "testing"

func TestStoredCallbackOfAStoppedProcess(t *testing.T) {
	const stopped = `callback "the fabric" of host 0 (a) has not returned, as the process is stopped`
	for text, want := range map[string]int{
		stopped:                  0,
		stopped + ", " + stopped: 0,
		stopped + `, callback "table" of host 1 (a) failed: it returned 1`: ExitInternal,
		`callback "table" of host 1 (a) has not returned`:                  ExitInternal,
	} {
		if got := Verdict(0, FilesUndo, Notes(NoteCallback, text)); got != want {
			t.Errorf("%s: exit %d, want %d", text, got, want)
		}
	}
}
