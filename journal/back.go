package journal

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
)

// playVolume plays the journals of a volume back, unless another node has the claim.
func playVolume(ctx context.Context, v *record.Volume, r playback.Rollback, to job.Epoch, claim string) (notes []job.Note, err error) {
	v.Forget()
	v.InUse.Store(false)
	v.Claim = record.Claimed + claim
	text := store.EpochName(to)
	if v.Late.KnowsFiles(to) {
		text += record.WithFiles
	}
	taken := v.Store.Disk.Symlink(text, v.Store.Place.FD, v.Claim)
	if taken != nil && taken != unix.EEXIST {
		return nil, taken
	}
	if err := v.Late.Joined(to); err != nil || taken != nil {
		return nil, err
	}
	mark, err := r.MarkPlaying(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = mark.Close() }()
	if !v.Store.Has(to) {
		if err := r.Resume(ctx, mark); err != nil { // a playback from the job's former life
			return nil, err
		}
		return leaveVolume(v, to)
	}
	defer v.Forget()
	if err := r.OweReadings(to); err != nil {
		return nil, err
	}
	doubts := checkBoot(v, to)
	overruns, _ := v.Late.Overruns() // those that cannot be read stay
	if notes, err = r.Run(ctx, mark, to); err == nil {
		if len(notes) == 0 { // else what was overrun may be among the files that stay
			v.Late.Undone(overruns, to)
		}
		_ = unix.Symlinkat("-", v.Store.Place.FD, v.Claim+store.PlayedSuffix) // without it a node frees room only after its next change
	}
	return append(notes, doubts...), err
}

// checkBoot returns a finding if the job was changing files of a local disk when its machine went down.
func checkBoot(v *record.Volume, to job.Epoch) []job.Note {
	if !v.Store.MarkBoot() || !v.Late.KnowsFiles(to) || v.Store.IsStopped() {
		return nil
	}
	return []job.Note{job.Notef(job.NoteDirectory, "the machine went down while the job changed files in %s: if it lost power, "+
		"some changes may not have been rolled back; check the result, or work on a file server", v.Store.Dirs()[0])}
}

// leaveVolume drops the journals of a former life of the job, whose epoch numbers differ from those it has
// used elsewhere since then.
func leaveVolume(v *record.Volume, to job.Epoch) (notes []job.Note, err error) {
	links, _ := v.Store.Links(store.VoidPrefix) // else drop fails, too
	err = v.Drop(func(job.Epoch) bool { return true })
	if len(v.Store.Roots) == 0 && len(links) == 0 && err == nil { // the job has not been to that disk since
		return nil, errors.Join(v.Store.MakeEpoch(to), v.Store.Retire())
	}
	for _, dir := range v.Store.Dirs() {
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
	defer j.StandStill()()
	j.AttachTrees()
	var errs []error
	for _, v := range j.Volumes {
		errs = append(errs, j.rollbackOf(v).CheckRoom(ctx, to))
	}
	return errors.Join(errs...)
}

func (j *Journal) rollbackOf(v *record.Volume) playback.Rollback {
	return playback.New(v.Store, j.Stores, j.onConflict)
}

// Settled says, for files that the job had open or mapped at the epoch of the last RollBack, who has the last
// word. True: the file must stay as it is now. False: the engine rolls it back, even in a covered directory.
func (j *Journal) Settled() map[string]bool {
	defer j.Share()()
	return j.outcome.Settled
}

// ChangedScratch returns the scratch files that the last RollBack has left to be restored from the image.
func (j *Journal) ChangedScratch() []string {
	defer j.Share()()
	return j.outcome.ChangedScratch
}

// RemovedOutside lists files of an epoch that the job has removed since, and that no rollback brings back.
//
// Expected errors: those of Conflicts.
func RemovedOutside(cfg Config, since job.Epoch) (paths []string, err error) {
	j, err := Find(cfg)
	if err != nil {
		return nil, err
	}
	for _, v := range j.Volumes {
		more, err := j.logsOf(v).Removed(since)
		if err != nil {
			return nil, errors.Join(err, j.Close())
		}
		paths = append(paths, more...)
	}
	return paths, j.Close()
}

func (j *Journal) logsOf(v *record.Volume) outside.Logs {
	return outside.LogsOf(v.Store, j.Stores, j.onConflict)
}
