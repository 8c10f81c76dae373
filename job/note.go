package job

import (
	"encoding/json"
	"fmt"
)

// NoteKind says what a Note is about. Programs rely on the kind, never on the text.
type NoteKind string

// The kinds, worst first.
const (
	NoteOverrun     NoteKind = "overrun"     // see Overrun; it was not undone, and the job does not end with 0
	NoteState       NoteKind = "state"       // a process is not as at the checkpoint, or has missed an event, and the job does not end with 0
	NoteLock        NoteKind = "lock"        // another program got a file lock of the job while its ranks moved, and the job does not end with 0
	NoteDirectory   NoteKind = "directory"   // the files of the job's own directories did not go back: the result may be wrong
	NoteOutput      NoteKind = "output"      // output was lost or repeated
	NoteFile        NoteKind = "file"        // a file is not as it was, or may not be
	NoteOverwritten NoteKind = "overwritten" // the same, and a journal of its directory would have put it back
	NoteCallback    NoteKind = "callback"    // a callback of the program failed, and the job does not end with 0
	NoteAttribute   NoteKind = "attribute"   // a priority, a binding or a limit is not as it was; the result is that of an undisturbed run
	NoteInfo        NoteKind = "info"        // worth knowing, and the result is that of an undisturbed run
	NoteMore        NoteKind = "more"        // stands for notes that were dropped
)

// Severity orders kinds: the higher, the worse. A kind that is not known is the worst.
func (k NoteKind) Severity() int {
	switch k {
	case NoteMore:
		return 0
	case NoteAttribute, NoteInfo:
		return 1
	case NoteCallback:
		return 2
	case NoteFile, NoteOverwritten, NoteOutput:
		return 4
	case NoteDirectory:
		return 5
	case NoteState, NoteLock:
		return 6
	case NoteOverrun:
		return 7
	}
	return 8
}

// Note tells the user of something that a recovery did not put back, or of a callback
// that failed.
type Note struct {
	Kind NoteKind `json:"kind"`
	Text string   `json:"text"` // one line for people
}

// UnmarshalJSON also accepts a bare string, as written by older logs and supervisors. The kind of such a note
// is unknown.
func (n *Note) UnmarshalJSON(b []byte) error {
	*n = Note{}
	if len(b) > 0 && b[0] == '"' {
		return json.Unmarshal(b, &n.Text)
	}
	type fields Note // without this method
	return json.Unmarshal(b, (*fields)(n))
}

// Notef returns a note with a formatted text.
func Notef(kind NoteKind, format string, a ...any) Note {
	return Note{Kind: kind, Text: fmt.Sprintf(format, a...)}
}

// LockLost is the note for a file lock that another program got.
func LockLost(path string) Note {
	return Notef(NoteLock, "another program got the job's lock of %s while ranks moved to another node; check that the two did not get in each other's way", path)
}

// Unjournaled is the note of a batch job without a journal that has returned to epoch e, and may have run
// since. Epoch 0 is its beginning.
func Unjournaled(policy FilePolicy, e Epoch) Note {
	what, why, cure := "started again", "no directory could hold a journal", "in a directory of its own"
	if e > 0 {
		what = fmt.Sprintf("had run past checkpoint %d when it went back to it", e)
	}
	if policy != FilesUndo {
		why, cure = fmt.Sprintf("--files %s keeps no journal", policy), "with --files undo"
	}
	return Notef(NoteDirectory, "the job %s, and %s, so files may have been changed twice: check them, or run the job afresh %s", what, why, cure)
}

// Notes turns every non-empty text into a note of the given kind.
func Notes(kind NoteKind, texts ...string) []Note {
	var out []Note
	for _, text := range texts {
		if text != "" {
			out = append(out, Note{Kind: kind, Text: text})
		}
	}
	return out
}

// Texts returns the texts of notes, in their order.
func Texts(notes []Note) []string {
	var out []string
	for _, n := range notes {
		out = append(out, n.Text)
	}
	return out
}
