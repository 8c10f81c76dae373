package journal

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/gate"
)

// errUnknownEpoch says that there is no journal of the epoch to return to.
var errUnknownEpoch = errors.New("no journal of that epoch")

// rollback examines and restores the files of one volume. Unless a method says otherwise, all processes of the job
// are frozen, or have ended.
type rollback struct {
	v   *diskVolume
	all diskVolumes
	on  job.OnConflict
}

// newRollback returns the rollback of v, which is one of all. on is the user's choice for files that others have changed.
func newRollback(v *diskVolume, all diskVolumes, on job.OnConflict) rollback {
	return rollback{v, all, on}
}

// run restores the files to an epoch. mark is the result of markPlaying.
//
// Expected errors: errUnknownEpoch; *aside.RoomError; those of the file system.
func (r rollback) run(ctx context.Context, mark *os.File, to job.Epoch) ([]job.Note, error) {
	return r.playTo(ctx, mark, to, r.on)
}

// playTo plays the epochs back one by one, newest first. Until it succeeds, mark records that the
// playback is unfinished.
func (r rollback) playTo(ctx context.Context, mark *os.File, to job.Epoch, on job.OnConflict) (notes []job.Note, err error) {
	gate.Dir{FD: r.v.peers.fd, Remote: r.v.remote}.Reset()
	all, err := r.v.epochs()
	if err != nil {
		return nil, err
	}
	if !slices.Contains(all, to) { // it was given up while we waited
		return nil, errors.Join(errUnknownEpoch, r.v.disk.truncate(mark, 0))
	}
	pl, err := r.plan(ctx, to, on)
	if err != nil {
		return nil, err
	}
	defer func() { notes = append(notes, pl.notes...) }()
	if err := r.markTarget(mark, to); err != nil {
		return nil, err
	}
	if err := dropStop(r.v); err != nil {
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
	if err := r.v.retire(); err != nil {
		return notes, err
	}
	return notes, r.v.disk.truncate(mark, 0)
}

// play restores the state of one epoch, starting from the state of the next.
func (r rollback) play(ctx context.Context, pl *plan, n job.Epoch, keep bool) ([]string, error) {
	e, err := r.v.open(n)
	if err != nil {
		return nil, err
	}
	defer e.close()
	p := newPlayer(ctx, e, pl)
	if err := p.run(); err != nil {
		return p.notes, err
	}
	if !keep {
		return p.notes, discardPlayed(e, n, p.notes)
	}
	// The records remain valid.
	for _, sub := range []string{files, copying} {
		if err := r.v.discard(e.dir.fd, sub); err != nil {
			return p.notes, err
		}
		if err := r.v.disk.mkdir(e.dir.fd, sub); err != nil {
			return p.notes, err
		}
	}
	gate.Contention{Dir: gate.Dir{FD: e.dir.fd, Remote: r.v.remote}}.Reset()
	if !r.v.alone && !r.v.found { // before other nodes come
		if err := r.v.withRoom(e.table.UseLinks); err != nil {
			return p.notes, err
		}
	}
	return p.notes, e.restartEvidence()
}

// discardPlayed removes the journal of epoch n after its playback. A file that it could not restore is also wrong for
// the previous epoch, which therefore takes over the notes of the playback: a later attempt has to repeat them.
func discardPlayed(e *diskEpoch, n job.Epoch, notes []string) error {
	v := e.v
	all, err := v.epochs()
	if i := slices.Index(all, n); i > 0 {
		err = errors.Join(e.passLosses(all[i-1], notes), passRewrites(v.disk, v.place.fd, n, all[i-1]))
	}
	if err != nil {
		return err
	}
	return v.discard(v.place.fd, epochName(n))
}
