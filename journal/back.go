package journal

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/store"
)

// back plays the journals of a volume back, unless another node has the claim.
func (v *volume) back(ctx context.Context, r playback.Rollback, to job.Epoch, claim string) (notes []job.Note, err error) {
	v.forget()
	v.inUse.Store(false)
	v.claim = claimed + claim
	text := store.EpochName(to)
	if v.late.knowsFiles(to) {
		text += withFiles
	}
	taken := v.store.Disk.Symlink(text, v.store.Place.FD, v.claim)
	if taken != nil && taken != unix.EEXIST {
		return nil, taken
	}
	if err := v.late.joined(to); err != nil || taken != nil {
		return nil, err
	}
	mark, err := r.MarkPlaying(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = mark.Close() }()
	if !v.store.Has(to) {
		if err := r.Resume(ctx, mark); err != nil { // a playback from the job's former life
			return nil, err
		}
		return v.stay(to)
	}
	defer v.forget()
	overruns, _ := v.late.overruns() // those that cannot be read stay
	if notes, err = r.Run(ctx, mark, to); err == nil {
		if len(notes) == 0 { // else what was overrun may be among the files that stay
			v.late.undone(overruns, to)
		}
		_ = unix.Symlinkat("-", v.store.Place.FD, v.claim+store.PlayedSuffix) // without it a node frees room only after its next change
	}
	return notes, err
}

// stay drops the journals of a former life of the job, whose epoch numbers differ from those it has
// used elsewhere since then.
func (v *volume) stay(to job.Epoch) (notes []job.Note, err error) {
	links, _ := v.store.Links(store.VoidPrefix) // else drop fails, too
	err = v.drop(func(job.Epoch) bool { return true })
	if len(v.store.Roots) == 0 && len(links) == 0 && err == nil { // the job has not been to that disk since
		return nil, errors.Join(v.store.MakeEpoch(to), v.store.Retire())
	}
	for _, dir := range v.store.Dirs() {
		notes = append(notes, job.Notef(job.NoteDirectory, "files in %s stay as they are: nobody noted how they were at epoch %d", dir, to))
	}
	return notes, err
}

// CheckRoom returns the error with which RollBack would refuse an epoch for lack of room. It changes no file of the
// job, and leaves all other faults to RollBack.
func CheckRoom(ctx context.Context, cfg Config, to job.Epoch) error {
	j, err := Find(cfg)
	if err != nil {
		return nil //nolint:nilerr // see above
	}
	defer func() { _ = j.Close() }() // nothing was written
	defer j.standStill()()
	j.trees.attach()
	var errs []error
	for _, v := range j.volumes {
		errs = append(errs, j.rollbackOf(v).CheckRoom(ctx, to))
	}
	return errors.Join(errs...)
}

func (j *Journal) rollbackOf(v *volume) playback.Rollback {
	return playback.New(v.store, j.stores, j.onConflict)
}
