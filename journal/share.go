package journal

import (
	"context"
	"errors"
	"path"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Find is Open for journals that another process keeps: it creates none.
//
// Expected errors: as Open; fs.ErrNotExist when there are none.
func Find(cfg Config) (*Journal, error) { return open(newJournal(cfg, true)) }

// Alone reports whether nobody else has the journals open.
func (j *Journal) Alone() bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return !slices.ContainsFunc(j.volumes, func(v *volume) bool {
		return store.IsOpen(v.store.Counter)
	})
}

// Has reports whether files can go back to an epoch.
func (j *Journal) Has(e job.Epoch) bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return !slices.ContainsFunc(j.volumes, func(v *volume) bool { return len(v.store.Roots) > 0 && !v.store.Has(e) })
}

// Next returns a number above those of all epochs that ever began, for a caller that does not
// number epochs itself.
func (j *Journal) Next() (job.Epoch, error) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	next := job.Epoch(0)
	for _, v := range j.volumes {
		all, err := v.store.Epochs()
		if err != nil {
			return 0, err
		}
		next = max(next, job.Epoch(v.store.Counted())) //nolint:gosec // a length
		if len(all) > 0 {
			next = max(next, all[len(all)-1])
		}
	}
	return next + 1, nil
}

// image is a link in an epoch's journal: the path of what the epoch is needed for.
const image = "image"

// Tie says that an epoch is needed as long as there is an image of the processes.
func (j *Journal) Tie(e job.Epoch, to string) error {
	j.mu.RLock()
	defer j.mu.RUnlock()
	for _, v := range j.volumes {
		if err := v.store.Disk.Symlink(to, v.store.Place.FD, path.Join(store.EpochName(e), image)); err != nil {
			return err
		}
	}
	return nil
}

// Prune drops the epochs before the oldest whose image exists. The newest epoch stays.
func (j *Journal) Prune(exists func(image string) bool) error {
	first := job.Epoch(0)
	j.mu.RLock()
	for _, v := range j.volumes[:min(1, len(j.volumes))] { // those of followed trees may be younger than an image
		all, err := v.store.Epochs()
		if err != nil {
			j.mu.RUnlock()
			return err
		}
		seen := map[string]bool{} // an older epoch's image of the same name was replaced
		for i, e := range slices.Backward(all) {
			to, err := vfs.ReadLink(v.store.Place.FD, path.Join(store.EpochName(e), image))
			if i == len(all)-1 || err == nil && !seen[to] && exists(to) {
				first = e
			}
			seen[to] = true
		}
	}
	j.mu.RUnlock()
	return j.Drop(first)
}

// Forget drops all epochs, for when files are changed without being noted.
func (j *Journal) Forget(context.Context) error {
	defer j.standStill()()
	var errs []error
	for _, v := range j.volumes {
		v.forget()
		mark, err := j.rollbackOf(v).Finish()
		if err != nil {
			errs = append(errs, err)
			continue
		}
		err = errors.Join(v.drop(func(job.Epoch) bool { return true }), v.store.ForgetVoid(0), v.store.Raise(0), v.store.Retire())
		errs = append(errs, err, mark.Close())
	}
	j.sweep()
	return errors.Join(errs...)
}
