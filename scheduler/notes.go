package scheduler

import (
	"cmp"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// maxNotes bounds the notes that a job keeps; moreNotes stands for the others.
const (
	maxNotes  = 100
	moreNotes = "... and more: the `notes` of recovery.done in `lam events -o json` may have them"
)

// WorstNotes joins lists of notes: each once, worst first, and as many as a
// record may hold.
func WorstNotes(lists ...[]job.Note) []job.Note {
	all := slices.Concat(lists...)
	slices.SortFunc(all, func(a, b job.Note) int {
		return cmp.Or(b.Kind.Severity()-a.Kind.Severity(), cmp.Compare(a.Text, b.Text), cmp.Compare(a.Kind, b.Kind))
	})
	all = slices.Compact(all)
	if len(all) > maxNotes {
		all = append(all[:maxNotes-1:maxNotes-1], job.Note{Kind: job.NoteMore, Text: moreNotes})
	}
	return all
}

// withoutJournal returns the note of a recovery that has taken ranks back, but not their files. Whether a batch job
// had run since the epoch of a restart is known only to the command that carries it.
func (j *Job) withoutJournal(rec *Recovery) []job.Note {
	switch {
	case j.Spec.Undoes() || rec.Live != 0 || rec.Cause == causeRestart:
	case j.Spec.BatchJob != "":
		return []job.Note{job.Unjournaled(job.FilePolicy(j.Spec.Files), rec.Epoch)}
	case rec.Epoch == 0: // not even their former lengths are known
		return []job.Note{job.Notef(job.NoteDirectory, "the job started again, and what it had changed in %s was not rolled back", j.Spec.Dir)}
	}
	return nil
}

// verdict is job.Verdict for j. Files count for a batch job under every policy, as they do on one node.
func (j *Job) verdict(code int) int {
	if j.Spec.BatchJob != "" {
		return job.Verdict(code, job.FilesUndo, j.Notes)
	}
	return job.Verdict(code, job.FilePolicy(j.Spec.Files), j.Notes)
}

// The number of consecutive failed checkpoints after which the user is warned. A transient cause, such as a
// connection that is being set up, gets more time than a permanent one.
const (
	missesPassing  = 5
	missesExposed  = 1 // without any epoch
	missesOutdated = 2 // while an older epoch protects the job
)

// Exposed says why the checkpoints of a job keep failing, "" while no warning is due. The warning stays until
// a checkpoint succeeds or the job ends.
func (j *Job) Exposed() string {
	patience := missesExposed
	switch {
	case j.State.Final() || j.Spec.CkptInterval == 0:
		return ""
	case j.Passing:
		patience = missesPassing
	case j.Newest() != nil:
		patience = missesOutdated
	}
	if j.Missed < patience {
		return ""
	}
	return Plain(j.Unprotected)
}

// Plain removes the names of checkpoint steps from an error that went through several layers, and makes it
// one line: users only need to know what failed and where.
func Plain(reason string) string {
	steps := []string{"prepare", "freeze", "capture-send", "capture-recv", "pair", "resume", "write", "pause", "refused"}
	var parts []string
	for line := range strings.Lines(reason) {
		words := strings.Split(strings.TrimSpace(line), ": ")
		words = slices.DeleteFunc(words, func(w string) bool { return slices.Contains(steps, w) })
		parts = append(parts, strings.Join(words, ": "))
	}
	return strings.Join(parts, "; ")
}

func (t *txn) warn(c *Warn) *apierror.Error {
	j, r := t.live(c.Job, 0)
	if r != nil || !usertext.IsNews(j.Warnings, c.Text) {
		return r
	}
	j.Warnings = append(slices.Clip(j.Warnings), c.Text)
	t.event(Event{Name: "job.warning", Job: j.ID, Node: c.Node, Data: map[string]any{"reason": c.Text}})
	t.changed(j.ID)
	return nil
}

// Label returns how messages name the job.
func (j *Job) Label() job.Label { return job.Label{ID: j.ID, Batch: j.Spec.BatchJob} }
