package planner

import (
	"github.com/lampause/lampause/job"
)

// What somebody else did to a file; job.Conflict.What.
const (
	WasChanged  = "was changed"
	WasAppended = "was appended to"
	WasReplaced = "was replaced"
	WasRemoved  = "was removed or renamed"
)

// NoteOfConflict tells the user of a file that stays as somebody else has left it.
func NoteOfConflict(c job.Conflict, action Action) job.Note {
	switch text := c.Path + " " + c.What + " by somebody else"; action {
	case NameShared:
		return job.Notef(job.NoteFile, "%s and was not rolled back: check it for what the job wrote twice", text)
	case NameUnsaved:
		return job.Notef(job.NoteFile, "%s, and no copy of the job's version was kept", text)
	default:
		return job.Notef(job.NoteInfo, "%s and stays as it is", text)
	}
}
