package journal

import (
	"errors"
	"path"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// ErrPlaying means that a playback is under way, so the journals cannot be removed.
var ErrPlaying = store.ErrPlaying

// Finish completes a Back that failed or was killed, for a caller that continues with the files as
// they are: some exist only in a journal. It does nothing if there was no such Back. All processes
// of the job must be frozen.
//
// Expected errors: ErrPlaying; those of the file system.
func (j *Journal) Finish() error {
	defer j.StandStill()()
	var errs []error
	for _, v := range j.Volumes {
		v.Forget()
		mark, err := j.rollbackOf(v).Finish()
		if err == nil {
			err = mark.Close()
		}
		errs = append(errs, err)
	}
	j.Sweep()
	return errors.Join(errs...)
}

// removePlace removes the place, once no file of the job is in it.
func removePlace(v *record.Volume, r playback.Rollback) error {
	if err := v.Store.CheckVersion(); err != nil {
		return err
	}
	parent, err := vfs.OpenDir(v.Store.Place.FD, "..")
	if vfs.Vanished(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer parent.Close()
	mark, err := r.Finish()
	if vfs.Vanished(err) {
		return nil // another node was quicker
	}
	if err != nil {
		return err
	}
	if isAwaited(v.Store.Place.Path) {
		return mark.Close()
	}
	v.Store.Neighbours.PassLocks()
	if v.Store.Found {
		v.Store.Neighbours.MarkRecordedAppends()
	}
	_ = v.Drop(func(job.Epoch) bool { return true }) // atomically: no rollback may use half a journal
	_ = mark.Close()                                 // a file server keeps what is open
	_ = v.Store.Counter.Close()
	v.Forget()
	_ = aside.Prune(store.AsideDir(v.Store.Key, v.Store.Place.Path)) // else more stays than has to
	aside.Linked(store.AsideDir(v.Store.Key, v.Store.Place.Path) + ".")
	if kept, err := vfs.List(v.Store.Place.FD, store.Left); err == nil && len(kept) > 0 {
		return removeOthers(v)
	}
	return v.Store.Disk.RemoveAll(parent.FD, path.Base(v.Store.Place.Path))
}

// removeOthers removes the journals, but not the directory left.
func removeOthers(v *record.Volume) error {
	all, err := vfs.List(v.Store.Place.FD, "")
	errs := []error{err}
	for _, n := range all {
		if n != store.Left && n != "README" {
			errs = append(errs, v.Store.Disk.RemoveAll(v.Store.Place.FD, n))
		}
	}
	return errors.Join(errs...)
}
