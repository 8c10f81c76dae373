package job

import (
	"fmt"
	"strings"
)

// Overrun reports ranks that could still change files after these were rolled back for the ranks'
// replacements. A whole node stood still and woke up, so nothing on it could stop its ranks when
// their lease ran out; or it was cut off from its file server with data still to send.
type Overrun struct {
	ID    string   `json:"id"` // unique
	Node  NodeID   `json:"node"`
	Dir   string   `json:"dir"`             // a directory of the job, on the file system concerned
	Files []string `json:"files,omitempty"` // some of those that the ranks had open for writing

	// Epoch is the newest one to which another rollback undoes the changes. 0: there is none.
	Epoch Epoch `json:"epoch,omitempty"`

	// Unread is set, instead of Node, when a pod could not look for reports before its end. It says why.
	Unread string `json:"unread,omitempty"`
}

// String says what happened, for people.
func (o Overrun) String() string {
	if o.Unread != "" {
		return fmt.Sprintf("it is not known whether a node that was replaced has changed files in %s: %s", o.Dir, o.Unread)
	}
	what := "files in " + o.Dir
	if len(o.Files) > 0 {
		what += ", such as " + strings.Join(o.Files, ", ")
	}
	return fmt.Sprintf("node %s came back after it was replaced, and may have changed %s", o.Node, what)
}
