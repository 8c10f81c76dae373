package scheduler

import (
	"reflect"
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// Shared describes what a shared directory, one that all nodes see, holds of a job. The files that are rolled
// back with the job must be restorable to each of these epochs.
type Shared struct {
	Dir    string      `json:"dir"`
	Epochs []job.Epoch `json:"epochs"`       // ascending
	FS     string      `json:"on,omitempty"` // its file system, and where that is mounted; "" = not known

	// Storing is the epoch in Epochs that is still being copied, 0 = none. The nodes keep its images as long
	// as the leader of Term leads.
	Storing job.Epoch `json:"storing,omitempty"`
	Term    uint64    `json:"term,omitempty"`

	Over   bool   `json:"over,omitempty"`   // the job has ended, and the directory says so
	Silent string `json:"silent,omitempty"` // why the ranks are stopped: other clusters cannot see that the job runs
}

// Kept reports whether the nodes have to keep the images of an epoch in a term, although the job itself no
// longer needs them.
func (j *Job) Kept(e job.Epoch, term uint64) bool {
	return j.Shared != nil && j.Shared.Storing == e && j.Shared.Term == term
}

// Oldest returns the oldest epoch to which files must be restorable, 0 when there is none.
func (j *Job) Oldest() job.Epoch {
	var all []job.Epoch
	if len(j.Epochs) > 0 {
		all = append(all, j.Epochs[0].Epoch) // ascending
	}
	if j.Shared != nil {
		all = append(all, j.Shared.Epochs...)
	}
	if len(all) == 0 {
		return 0
	}
	return slices.Min(all)
}

func (t *txn) store(c *Store) *apierror.Error {
	j, r := t.find(c.Job)
	switch {
	case r != nil:
		return r
	case j.Life != c.Life || !reflect.DeepEqual(j.Shared, c.Was):
		return refuse(apierror.Stale, job.ExitInternal, "what a shared directory has of job %v has changed meanwhile", c.Job)
	case c.In != nil && c.In.Storing != 0 && j.Find(c.In.Storing) == nil:
		return refuse(apierror.Stale, job.ExitInternal, "job %v has no epoch %d any more", c.Job, c.In.Storing)
	}
	if was := j.Shared; was != nil && was.Storing != 0 && c.In != nil && c.In.Storing == 0 && slices.Contains(c.In.Epochs, was.Storing) {
		t.event(Event{Name: "checkpoint.stored", Job: j.ID, Epoch: was.Storing, Data: map[string]any{"dir": c.In.Dir}})
	}
	j.Shared = c.In
	t.changed(j.ID)
	return nil
}

// Finished reports whether a job whose files were subject to rollback has ended by itself. Its files are then
// final, unless it belongs to a batch job: that goes back to its checkpoint if it dies before it has recorded the end.
func (j *Job) Finished() bool { return j.State == job.Done && j.Spec.Undoes() }

// giveUpAfter forgets the epochs after e, because the job continues from e. They stay in the directory until
// the next epoch is stored there.
func (j *Job) giveUpAfter(e job.Epoch) {
	if j.Shared == nil {
		return
	}
	s := *j.Shared
	s.Over = false
	s.Epochs = slices.DeleteFunc(slices.Clone(s.Epochs), func(o job.Epoch) bool { return o > e })
	j.Shared = &s
}

// twin returns another job whose ranks may still compute and which is the same run of the program, restarted
// under another number. It returns 0 when there is none.
func (s *State) twin(j *Job) job.ID {
	for _, id := range s.JobIDs() {
		if o := s.Jobs[id]; id != j.ID && o.Key == j.Key && j.Key != "" && !(o.State.Final() && o.Retired) {
			return id
		}
	}
	return 0
}

// nodesOf returns the holders of an image that are nodes.
func nodesOf(holders []job.NodeID) []job.NodeID {
	return slices.DeleteFunc(slices.Clone(holders), job.NodeID.Shared)
}
