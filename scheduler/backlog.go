package scheduler

import (
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// Backlog says whether the ranks of a pod are blocked because their output is not read.
type Backlog struct {
	Job         job.ID          `json:"job"`
	Incarnation job.Incarnation `json:"incarnation"`
	Pod         job.PodIndex    `json:"pod"`
	Full        bool            `json:"full"`
}

// Blocked tells the user that ranks wait for a reader of their output; "" if none does.
func (j *Job) Blocked() string {
	if !j.backlogFull() {
		return ""
	}
	return "its ranks are blocked until their output is read" + j.Label().Hint("; if no mpirun follows the job, run `lam attach %v`", j.ID)
}

func (j *Job) backlogFull() bool {
	return !j.State.Final() && slices.ContainsFunc(j.Backlogs, func(b Backlog) bool { return b.Incarnation == j.Incarnation })
}

func (t *txn) backlog(c *Backlog) *apierror.Error {
	j, r := t.live(c.Job, c.Incarnation)
	if r != nil {
		return r
	}
	before := j.backlogFull()
	var full []Backlog
	for _, b := range j.Backlogs {
		if b.Pod != c.Pod {
			full = append(full, b)
		}
	}
	if j.Backlogs = full; c.Full {
		j.Backlogs = append(j.Backlogs, *c)
	}
	switch j.backlogFull() {
	case before:
	case false:
		t.event(Event{Name: "output.resumed", Job: j.ID})
	default:
		t.event(Event{Name: "output.blocked", Job: j.ID, Data: map[string]any{"reason": j.Blocked()}})
	}
	t.changed(j.ID)
	return nil
}
