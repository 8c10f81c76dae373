package engine

import (
	"testing"

	"github.com/lampause/lampause/job"
)

// TestClassed: the name of a file does not decide what its note is about.
func TestClassed(t *testing.T) {
	for text, want := range map[string]job.NoteKind{
		"process 7: resource limit 4: not permitted":                              job.NoteAttribute,
		"/a: it was overwritten: its first 9 bytes are not what they were":        job.NoteOverwritten,
		"/a: it was written; whether only at its end is not known":                job.NoteDoubt,
		"/a: whether it was overwritten since the epoch is not known: denied":     job.NoteDoubt,
		"/overwritten/what is not known/did not go back: it had 9 bytes, and has": job.NoteFile,
	} {
		if got := classed([]string{text}); len(got) != 1 || got[0] != (job.Note{Kind: want, Text: text}) {
			t.Errorf("%q, want kind %s", got, want)
		}
	}
}
