package journal

import (
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/playback"
)

// Pending reports whether a rollback to an epoch may change what a path leads to, because the job has changed
// that file, or a name on the way to it. In doubt it may. Whatever else differs from the epoch is the work of others.
func (j *Journal) Pending(to job.Epoch, name string) bool {
	defer j.Share()()
	return playback.IsPending(j.Stores, to, name)
}
