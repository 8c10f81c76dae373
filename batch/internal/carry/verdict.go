package carry

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// report prints the notes of a restart, and keeps the findings among them until the program ends, in
// whichever run that is. The record has to be saved afterwards.
func (c *carrier) report(notes []job.Note) {
	r, findings := &c.step.Record, job.Findings(job.FilesUndo, notes)
	for _, n := range notes {
		switch {
		case !slices.Contains(findings, n):
			c.tell("%s", n.Text)
		case !slices.Contains(r.Findings, n):
			c.Say(n.Text)
			r.Findings = append(r.Findings, n)
		}
	}
}

// verdict names the findings of all runs, and returns the status for a program that ended with own.
func (c *carrier) verdict(own unix.WaitStatus) unix.WaitStatus {
	findings := c.step.Record.Findings
	if text := job.FindingsText(job.FilesUndo, findings); text != "" {
		c.Say(text)
	}
	if !own.Exited() {
		return own
	}
	return unix.WaitStatus(job.Verdict(own.ExitStatus(), job.FilesUndo, findings) << 8)
}
