package journal

import "github.com/lampause/lampause/job"

// Pending reports whether a rollback to an epoch may change what a path leads to, because the job has changed
// that file, or a name on the way to it. In doubt it may. Whatever else differs from the epoch is the work of others.
func (j *Journal) Pending(to job.Epoch, name string) bool {
	defer j.Share()()
	for _, v := range j.Volumes {
		all, err := v.Store.Epochs()
		if err != nil {
			return true
		}
		for _, n := range all {
			if n >= to && v.Store.Has(to) && j.rollbackOf(v).Touched(n, name) {
				return true
			}
		}
	}
	return false
}
