package scheduler

import (
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// Input says that a job without a checkpoint gets standard input, or only its end. Unless it is empty, the
// job needs its mpirun to start again.
type Input struct {
	Job   job.ID `json:"job"`
	Empty bool   `json:"empty,omitempty"`
}

func (t *txn) input(c *Input) *apierror.Error {
	j, r := t.find(c.Job)
	if r != nil {
		return r
	}
	j.Input = c
	t.changed(j.ID)
	return nil
}

// StartsAgain reports whether a loss would start the job again from its beginning, as it has no checkpoint
// yet. That is a recovery to epoch 0, which replaces all pods and needs no image.
func (j *Job) StartsAgain() bool {
	return j.FromStart && j.Newest() == nil && j.Spec.CkptInterval > 0 && j.Spec.OnFailure != job.OnFailureAbort
}

// StartsAgainIfKilled is StartsAgain for ranks or pods that were killed on a living node. A job that has
// used up these recoveries has no checkpoint to keep, and ends with the status of its rank.
func (j *Job) StartsAgainIfKilled() bool { return j.StartsAgain() && j.Kills < maxKills }

// recoverable reports whether a recovery has an epoch to return to.
func (j *Job) recoverable() bool { return j.Newest() != nil || j.StartsAgain() }

// recoveryEpoch is Find for the epoch of a recovery. The images of epoch 0 are empty, and fit any machine.
func (j *Job) recoveryEpoch(e job.Epoch) *Epoch {
	if e == 0 && j.StartsAgain() {
		return &Epoch{AtMS: j.startedMS(), Images: make([]PodImage, len(j.Pods))}
	}
	return j.Find(e)
}

// startedMS returns when a job without a checkpoint was last started, by the wall clock.
func (j *Job) startedMS() int64 {
	if n := len(j.Bills); n > 0 {
		return j.Bills[n-1].AtMS
	}
	return j.SubmittedMS
}

// noCheckpoint returns the end of a job that cannot go on, and has nothing to be restarted from.
func noCheckpoint(reason string) *End {
	return &End{Code: job.ExitNoNodes, Reason: reason + ": the job had no checkpoint yet"}
}
