package engine

import (
	"strings"

	"github.com/lampause/lampause/job"
)

// classed assigns kinds to the notes of pause and migrate, which return only text. No other code
// interprets that text; from here on the kind is passed along.
func classed(notes []string) []job.Note {
	var out []job.Note
	for _, text := range notes {
		kind := job.NoteFile
		switch {
		case strings.HasPrefix(text, "process "): // notes on files begin with a path
			kind = job.NoteAttribute
		case strings.HasSuffix(text, " is not known"), strings.Contains(text, " is not known: "):
			kind = job.NoteDoubt
		case strings.Contains(text, ": it was overwritten: "):
			kind = job.NoteOverwritten
		}
		out = append(out, job.Note{Kind: kind, Text: text})
	}
	return out
}
