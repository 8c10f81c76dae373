package job

import (
	"errors"
	"fmt"
	"strings"
)

// OnConflict says what a rollback does about files of the job that somebody else has changed.
type OnConflict string

// The choices.
const (
	ConflictLeave    OnConflict = ""          // leave them as they are, and name them: a recovery cannot ask
	ConflictRefuse   OnConflict = "refuse"    // change nothing, and return a *ConflictError
	ConflictKeep     OnConflict = "keep"      // the user wants to resume with them as they are
	ConflictSetAside OnConflict = "set-aside" // set the changed versions aside, and roll back
)

// Conflict is a file that is not as the job left it.
type Conflict struct {
	Path string `json:"path"`
	What string `json:"what"` // completes a sentence that begins with the path: "was replaced"
}

// ErrConflict matches every *ConflictError.
var ErrConflict = errors.New("files were changed by somebody else")

// ConflictError refuses a restart. Nothing was changed, and the checkpoint is still usable.
type ConflictError struct {
	Conflicts []Conflict `json:"conflicts"`
}

// Error lists the first conflicts, one to a line.
func (e *ConflictError) Error() string {
	const most = 50
	var b strings.Builder
	b.WriteString(ErrConflict.Error() + ":")
	for _, c := range e.Conflicts[:min(most, len(e.Conflicts))] {
		fmt.Fprintf(&b, "\n  %s %s", c.Path, c.What)
	}
	if more := len(e.Conflicts) - most; more > 0 {
		fmt.Fprintf(&b, "\n  and %d more", more)
	}
	return b.String()
}

// Unwrap returns ErrConflict.
func (e *ConflictError) Unwrap() error { return ErrConflict }

// ExitCode returns ExitConflict.
func (e *ConflictError) ExitCode() int { return ExitConflict }
