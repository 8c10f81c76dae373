package journal

import (
	"errors"
	"path"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/job"
)

// ErrPlaying means that a playback is under way, so the journals cannot be removed.
var ErrPlaying = errPlaying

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
		mark, err := j.rollbackOf(v).finish()
		if err == nil {
			err = mark.Close()
		}
		errs = append(errs, err)
	}
	j.sweep()
	return errors.Join(errs...)
}

// remove removes the place, once no file of the job is in it.
func (v *volume) remove(r rollback) error {
	if err := v.store.checkVersion(); err != nil {
		return err
	}
	parent, err := openFolder(v.store.place.fd, "..")
	if vanished(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer parent.close()
	mark, err := r.finish()
	if vanished(err) {
		return nil // another node was quicker
	}
	if err != nil {
		return err
	}
	if v.keepsStart() {
		return mark.Close()
	}
	_ = v.drop(func(job.Epoch) bool { return true }) // atomically: no rollback may use half a journal
	_ = mark.Close()                                 // a file server keeps what is open
	_ = v.store.count.Close()
	v.forget()
	v.written.close()
	_ = aside.Prune(asideDir(v.store.key, v.store.place.path)) // else more stays than has to
	aside.Linked(asideDir(v.store.key, v.store.place.path) + ".")
	if kept, err := list(v.store.place.fd, left); err == nil && len(kept) > 0 {
		return v.removeOthers()
	}
	return v.store.disk.removeAll(parent.fd, path.Base(v.store.place.path))
}

// removeOthers removes the journals, but not the directory left.
func (v *volume) removeOthers() error {
	all, err := list(v.store.place.fd, "")
	errs := []error{err}
	for _, n := range all {
		if n != left && n != "README" {
			errs = append(errs, v.store.disk.removeAll(v.store.place.fd, n))
		}
	}
	return errors.Join(errs...)
}

// isOver records that no playback is outstanding: the job has continued with the files.
func (v *volume) isOver() error {
	mark, err := v.store.openFile(playing)
	if err != nil {
		return err
	}
	return errors.Join(v.store.disk.truncate(mark, 0), mark.Close())
}
