package playback

import (
	"errors"
	"path"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
)

// OweReadings precedes Run. In the first volume, it adds the readings of the work that is lost to those that the job has
// to repeat. If the user keeps changed files, it drops them all.
func (r Rollback) OweReadings(to job.Epoch) error {
	v := r.v
	if v != r.all[0] {
		return nil
	}
	epochs, err := v.Epochs()
	if err != nil {
		return err
	}
	owed, err := v.LoadOwed(to)
	var logs []string
	for _, n := range epochs[slices.Index(epochs, to):] {
		read, its, failed := v.LoadReadings(n)
		logs, err = append(logs, its...), errors.Join(err, failed)
		for name, versions := range read {
			versions = slices.DeleteFunc(versions, store.Reading.IsVoid)
			if len(owed[name]) == 0 && len(versions) > 0 && (n == to || !IsPending(r.all, to, path.Clean(name))) { // else the job had made that version
				owed[name] = versions
			}
		}
	}
	if err != nil {
		return err
	}
	if r.on == job.ConflictKeep {
		clear(owed)
	}
	err = v.StoreOwed(to, owed)
	for _, log := range logs {
		if err == nil {
			err = v.Discard(v.Place.FD, log)
		}
	}
	return err
}

// IsPending reports whether a rollback to an epoch may change what a path leads to. In doubt it may.
func IsPending(all store.Volumes, to job.Epoch, name string) bool {
	return slices.ContainsFunc(all, func(v *store.Volume) bool {
		epochs, err := v.Epochs()
		return err != nil || slices.ContainsFunc(epochs, func(n job.Epoch) bool {
			return n >= to && v.Has(to) && New(v, all, job.ConflictLeave).Touched(n, name)
		})
	})
}
