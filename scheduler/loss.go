package scheduler

import (
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// ReportLoss records that the journal of a job's files has lost something.
type ReportLoss struct {
	Job  job.ID          `json:"job"`
	Loss job.JournalLoss `json:"loss"`
}

// FilesAtRisk says why the job's files cannot be rolled back completely to its newest epoch; "" if they can.
func (j *Job) FilesAtRisk() string {
	if e := j.Newest(); e != nil && j.JournalLoss.Affects(e.Epoch) {
		return j.JournalLoss.Risk()
	}
	return ""
}

// apply is idempotent, because a new leader receives the same reports again.
func (c *ReportLoss) apply(t *txn) *apierror.Error {
	j, r := t.live(c.Job, 0)
	if r == nil && c.Loss.Supersedes(j.JournalLoss) {
		j.JournalLoss = c.Loss
		t.changed(j.ID)
	}
	return r
}
