package journal

import (
	"errors"
	"path"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/playback"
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
	defer j.standStill()()
	var errs []error
	for _, v := range j.volumes {
		v.forget()
		mark, err := j.rollbackOf(v).Finish()
		if err == nil {
			err = mark.Close()
		}
		errs = append(errs, err)
	}
	j.sweep()
	return errors.Join(errs...)
}

// remove removes the place, once no file of the job is in it.
func (v *volume) remove(r playback.Rollback) error {
	if err := v.store.CheckVersion(); err != nil {
		return err
	}
	parent, err := vfs.OpenDir(v.store.Place.FD, "..")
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
	if isAwaited(v.store.Place.Path) {
		return mark.Close()
	}
	v.store.Neighbours.PassLocks()
	if v.store.Found {
		v.store.Neighbours.MarkRecordedAppends()
	}
	_ = v.drop(func(job.Epoch) bool { return true }) // atomically: no rollback may use half a journal
	_ = mark.Close()                                 // a file server keeps what is open
	_ = v.store.Counter.Close()
	v.forget()
	_ = aside.Prune(store.AsideDir(v.store.Key, v.store.Place.Path)) // else more stays than has to
	aside.Linked(store.AsideDir(v.store.Key, v.store.Place.Path) + ".")
	if kept, err := vfs.List(v.store.Place.FD, store.Left); err == nil && len(kept) > 0 {
		return v.removeOthers()
	}
	return v.store.Disk.RemoveAll(parent.FD, path.Base(v.store.Place.Path))
}

// removeOthers removes the journals, but not the directory left.
func (v *volume) removeOthers() error {
	all, err := vfs.List(v.store.Place.FD, "")
	errs := []error{err}
	for _, n := range all {
		if n != store.Left && n != "README" {
			errs = append(errs, v.store.Disk.RemoveAll(v.store.Place.FD, n))
		}
	}
	return errors.Join(errs...)
}

// isOver records that no playback is outstanding: the job has continued with the files.
func (v *volume) isOver() error {
	mark, err := v.store.OpenFile(store.Playing)
	if err != nil {
		return err
	}
	return errors.Join(v.store.Disk.Truncate(mark, 0), mark.Close())
}
