package scheduler

import (
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// overrun deals with ranks that wrote to files after they were replaced. They are stopped by now, so
// the same rollback once more undoes that. Where it cannot be made, the job goes on: its results are
// likely to be right, and only its user can tell. But it will not end with 0.
func (t *txn) overrun(c *Overrun) *apierror.Error {
	j, r := t.live(c.Job, c.Incarnation)
	if r != nil {
		return r
	}
	if j.State != job.Running {
		return refuse(apierror.Busy, job.ExitInternal, "job %v is %s", c.Job, j.State)
	}
	if c.Report.Unread != "" && (!j.Wrote || len(j.Replaced) == 0) {
		return nil // nobody can have left a report
	}
	if t.undo(j, c.Report) {
		j = t.job(j.ID)
		j.Undone = append(slices.Clip(j.Undone), c.Report.ID)
		t.poolChanged()
	}
	return nil
}

// undo begins the recovery that undoes an overrun. If there is none, it notes the overrun and returns false.
func (t *txn) undo(j *Job, o job.Overrun) bool {
	to := j.cure(o)
	if to == nil {
		t.noteOverrun(j, o)
		return false
	}
	t.event(overrunEvent(j, o, true))
	l := loss{id: j.ID, pods: allPods(j), why: WhyRedo, cause: o.String()}
	t.fallBack(j, to, l)
	t.recover(l)
	return true
}

// noteOverrun records an overrun that stands, once.
func (t *txn) noteOverrun(j *Job, o job.Overrun) {
	if note := overrunNote(o); !slices.Contains(j.Notes, note) {
		t.event(overrunEvent(j, o, false))
		j.Notes = WorstNotes(j.Notes, []job.Note{note})
		t.changed(j.ID)
	}
}

func overrunEvent(j *Job, o job.Overrun, undone bool) Event {
	return Event{Name: "job.overrun", Job: j.ID, Node: o.Node, Data: map[string]any{"reason": o.String(), "undone": undone}}
}

func overrunNote(o job.Overrun) job.Note { return job.Note{Kind: job.NoteOverrun, Text: o.String()} }

// cure returns the epoch from which a job can go on as if an overrun had not happened, nil for none.
// A report that is still there after its rollback was not undone by it. Committed output is never
// taken back.
func (j *Job) cure(o job.Overrun) *Epoch {
	if j.State.Final() || slices.Contains(j.Undone, o.ID) {
		return nil
	}
	for i, e := range slices.Backward(j.Epochs) {
		if e.Epoch <= o.Epoch && e.whole() {
			return &j.Epochs[i]
		}
		if j.Spec.Output == job.OutputCommitted {
			break
		}
	}
	return nil
}
