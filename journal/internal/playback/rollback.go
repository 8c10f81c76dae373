package playback

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/gate"
	"github.com/lampause/lampause/journal/internal/store"
)

// ErrUnknownEpoch says that there is no journal of the epoch to return to.
var ErrUnknownEpoch = errors.New("no journal of that epoch")

// Rollback examines and restores the files of one volume. Unless a method says otherwise, all processes of the job
// are frozen, or have ended.
type Rollback struct {
	v   *store.Volume
	all store.Volumes
	on  job.OnConflict
}

// New returns the rollback of v, which is one of all. on is the user's choice for files that others have changed.
func New(v *store.Volume, all store.Volumes, on job.OnConflict) Rollback {
	return Rollback{v, all, on}
}

// Run restores the files to an epoch. mark is the result of MarkPlaying.
//
// Expected errors: ErrUnknownEpoch; *aside.RoomError; those of the file system.
func (r Rollback) Run(ctx context.Context, mark *os.File, to job.Epoch) ([]job.Note, error) {
	return r.playTo(ctx, mark, to, r.on)
}

// playTo plays the epochs back one by one, newest first. Until it succeeds, mark records that the
// playback is unfinished.
func (r Rollback) playTo(ctx context.Context, mark *os.File, to job.Epoch, on job.OnConflict) (notes []job.Note, err error) {
	gate.Dir{FD: r.v.Peers.FD, Remote: r.v.Remote}.Reset()
	all, err := r.v.Epochs()
	if err != nil {
		return nil, err
	}
	if !slices.Contains(all, to) { // it was given up while we waited
		return nil, errors.Join(ErrUnknownEpoch, r.v.Disk.Truncate(mark, 0))
	}
	pl, err := r.plan(ctx, to, on)
	if err != nil {
		return nil, err
	}
	defer func() { notes = append(notes, pl.notes...) }()
	if err := r.markTarget(mark, to); err != nil {
		return nil, err
	}
	if err := DropStop(r.v); err != nil {
		return nil, err
	}
	for _, n := range slices.Backward(all) {
		if n < to {
			break
		}
		more, err := r.play(ctx, pl, n, n == to)
		notes = append(notes, job.Notes(job.NoteFile, more...)...)
		if err != nil {
			return notes, fmt.Errorf("epoch %d: %w", n, err)
		}
	}
	if err := r.v.Retire(); err != nil {
		return notes, err
	}
	return notes, r.v.Disk.Truncate(mark, 0)
}

// play restores the state of one epoch, starting from the state of the next.
func (r Rollback) play(ctx context.Context, pl *plan, n job.Epoch, keep bool) ([]string, error) {
	e, err := r.v.Open(n)
	if err != nil {
		return nil, err
	}
	defer e.Close()
	p := newPlayer(ctx, e, pl)
	if err := p.run(); err != nil {
		return p.notes, err
	}
	if !keep {
		return p.notes, discardPlayed(e, n, p.notes)
	}
	// The records remain valid.
	for _, sub := range []string{store.Files, store.Copying} {
		if err := r.v.Discard(e.Dir.FD, sub); err != nil {
			return p.notes, err
		}
		if err := r.v.Disk.Mkdir(e.Dir.FD, sub); err != nil {
			return p.notes, err
		}
	}
	gate.Contention{Dir: gate.Dir{FD: e.Dir.FD, Remote: r.v.Remote}}.Reset()
	if !r.v.Alone && !r.v.Found { // before other nodes come
		if err := r.v.WithRoom(e.Table.UseLinks); err != nil {
			return p.notes, err
		}
	}
	return p.notes, e.RestartEvidence()
}

// discardPlayed removes the journal of epoch n after its playback. A file that it could not restore is also wrong for
// the previous epoch, which therefore takes over the notes of the playback: a later attempt has to repeat them.
func discardPlayed(e *store.Epoch, n job.Epoch, notes []string) error {
	v := e.Volume
	all, err := v.Epochs()
	if i := slices.Index(all, n); i > 0 {
		err = errors.Join(e.PassLosses(all[i-1], notes), passRewrites(v.Disk, v.Place.FD, n, all[i-1]))
	}
	if err != nil {
		return err
	}
	return v.Discard(v.Place.FD, store.EpochName(n))
}
