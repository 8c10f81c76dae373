package ledger

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path/filepath"
	"strconv"

	"github.com/lampause/lampause/batch/internal/system"
)

// Calls is what the runs of a job did so far.
type Calls struct {
	Run     string            `json:"run"`             // the last one
	Steps   map[string]Call   `json:"steps"`           // by name
	Heir    string            `json:"heir"`            // job that goes on with this one; "" for itself
	Outputs map[string]Output `json:"outputs"`         // by path
	Order   []string          `json:"order,omitempty"` // the steps, as they were first called; see isOld

	Writers map[string]map[string]Writer `json:"writers,omitempty"` // by the path of an output, and by step
	Stopped string                       `json:"stopped,omitempty"` // the last run whose script a call has ended

	Submitter string `json:"submitter,omitempty"` // the last run that has submitted a successor job, or called brequeue

	Jobs map[string]system.Identity `json:"jobs,omitempty"` // by plain name; see AddJob
}

// Call is the last call of a step.
type Call struct {
	Run   string `json:"run"`   // in which the call was made
	Into  string `json:"into"`  // file of its own that the output goes to; "" for none
	Saved bool   `json:"saved"` // the step goes on in the next run
}

// step returns the step that a call belongs to: the n-th call of a command is the
// same step in every run. Scripts may leave out calls whose results exist, so a call
// whose output goes to a file of its own is matched by that file as well.
//
// Expected errors: one when no call had the file, and a program of that command is
// stored: this may be that program with a file name that changes from run to run, or
// a new one.
func (c *Calls) step(name, run, into string, ended func(step string) bool) (string, error) {
	stored := ""
	for n, step := 1, name; ; step = name + "." + strconv.Itoa(n) {
		last, known := c.Steps[step]
		switch {
		case !known && stored != "":
			return "", Refusal{Err: fmt.Errorf("a program of this command is stored that wrote to %s, and none that wrote to %s: say --lam-name=%s if it is this one, and give calls that differ a name each",
				c.Steps[stored].Into, into, stored)}
		case !known, last.Run != run && last.Into == into:
			return step, nil
		case last.Run != run && into != "" && last.Into != "" && !ended(step):
			stored = step
		}
		n++
	}
}

// Output is a file that both the script and programs of the job write to. A batch
// script begins at its first line in every run, and the file may be empty again by
// then. So the first program of a run puts it back to its newest mark, without lines
// that will be repeated or belong to work that was lost.
type Output struct {
	Run    string `json:"run"`    // the last one in which a program of ours wrote to it
	Back   string `json:"back"`   // the last one in which it was put back
	By     string `json:"by"`     // the step that set the mark
	Bytes  int64  `json:"bytes"`  // its length at the mark
	Copied int64  `json:"copied"` // how much of it is copied to outputs/
}

// CopyOf returns where the copy of an Output is.
func (l *Ledger) CopyOf(path string) string {
	h := sha256.Sum256([]byte(path))
	return filepath.Join(l.Dir, outputsName, hex.EncodeToString(h[:8]))
}

// Writer is a step's use of an output file.
type Writer struct {
	Run    string `json:"run"`    // the last one in which it opened the file
	Writes bool   `json:"writes"` // its program had not ended before that run
	Shared bool   `json:"shared"` // another step has had the file at the same time, in any run
}

// Stopped reports whether a call has ended this run's script.
func (l *Ledger) Stopped() bool {
	var c Calls
	return ReadJSON(filepath.Join(l.Dir, CallsName), &c) == nil && c.Stopped != "" && c.Stopped == l.Job.Run
}
