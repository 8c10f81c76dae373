package journal

import (
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/planner"
)

// What somebody else did to a file; job.Conflict.What.
const (
	wasChanged  = "was changed"
	wasAppended = "was appended to"
	wasReplaced = "was replaced"
	wasRemoved  = "was removed or renamed"
)

// noteOfConflict tells the user of a file that stays as somebody else has left it.
func noteOfConflict(c job.Conflict, action planner.Action) job.Note {
	switch text := c.Path + " " + c.What + " by somebody else"; action {
	case planner.NameShared:
		return job.Notef(job.NoteFile, "%s and was not rolled back: check it for what the job wrote twice", text)
	case planner.NameUnsaved:
		return job.Notef(job.NoteFile, "%s, and no copy of the job's version was kept", text)
	default:
		return job.Notef(job.NoteInfo, "%s and stays as it is", text)
	}
}
