package journal

import (
	"context"
	"errors"
	"path"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Find is Open for journals that another process keeps: it creates none.
//
// Expected errors: as Open; fs.ErrNotExist when there are none.
func Find(cfg Config) (*Journal, error) { return open(newJournal(cfg, true)) }

// Alone reports whether nobody else has the journals open.
func (j *Journal) Alone() bool {
	defer j.Share()()
	return !slices.ContainsFunc(j.Volumes, func(v *record.Volume) bool {
		return store.IsOpen(v.Store.Counter)
	})
}

// Has reports whether files can go back to an epoch.
func (j *Journal) Has(e job.Epoch) bool {
	defer j.Share()()
	return !slices.ContainsFunc(j.Volumes, func(v *record.Volume) bool { return len(v.Store.Roots) > 0 && !v.Store.Has(e) })
}

// Next returns a number above those of all epochs that ever began, for a caller that does not
// number epochs itself.
func (j *Journal) Next() (job.Epoch, error) {
	defer j.Share()()
	next := job.Epoch(0)
	for _, v := range j.Volumes {
		all, err := v.Store.Epochs()
		if err != nil {
			return 0, err
		}
		next = max(next, job.Epoch(v.Store.Counted())) //nolint:gosec // a length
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
	defer j.Share()()
	for _, v := range j.Volumes {
		if err := v.Store.Disk.Symlink(to, v.Store.Place.FD, path.Join(store.EpochName(e), image)); err != nil {
			return err
		}
	}
	return nil
}

// Prune drops the epochs before the oldest whose image exists. The newest epoch stays.
func (j *Journal) Prune(exists func(image string) bool) error {
	first := job.Epoch(0)
	release := j.Share()
	for _, v := range j.Volumes[:min(1, len(j.Volumes))] { // those of followed trees may be younger than an image
		all, err := v.Store.Epochs()
		if err != nil {
			release()
			return err
		}
		seen := map[string]bool{} // an older epoch's image of the same name was replaced
		for i, e := range slices.Backward(all) {
			to, err := vfs.ReadLink(v.Store.Place.FD, path.Join(store.EpochName(e), image))
			if i == len(all)-1 || err == nil && !seen[to] && exists(to) {
				first = e
			}
			seen[to] = true
		}
	}
	release()
	return j.Drop(first)
}

// Forget drops all epochs, for when files are changed without being noted.
func (j *Journal) Forget(context.Context) error {
	defer j.StandStill()()
	var errs []error
	for _, v := range j.Volumes {
		v.Forget()
		mark, err := j.rollbackOf(v).Finish()
		if err != nil {
			errs = append(errs, err)
			continue
		}
		err = errors.Join(v.Drop(func(job.Epoch) bool { return true }), v.Store.ForgetVoid(0), v.Store.Raise(0), v.Store.Retire())
		errs = append(errs, err, mark.Close())
	}
	j.Sweep()
	return errors.Join(errs...)
}
