package journal

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
)

// Journal rolls back the files below some directories, whose changes it records. Safe for concurrent use.
//
// The calls that change files (Open, Rename, ...) do what the system call of that name does, on the
// calling thread, with its rights and umask, and note the previous state first. Their errors are
// those of the system call, as a unix.Errno, or ErrOutside.
type Journal struct {
	*record.Recorder

	last       *answer         // result of the last RollBack
	onConflict job.OnConflict  // likewise
	outcome    outside.Outcome // likewise
}

// Open finds the place of the journals, or makes it: beside the directories, on the same
// file system.
//
// Expected errors: one that names the directory that cannot be covered, and why.
func Open(cfg Config) (*Journal, error) { return open(newJournal(cfg, false)) }

// newJournal returns a journal without volumes. found says that it creates none.
func newJournal(cfg Config, found bool) *Journal { return &Journal{Recorder: record.New(cfg, found)} }

func open(j *Journal) (*Journal, error) {
	if err := CheckVersion(j.Config); err != nil {
		return nil, err
	}
	if err := j.Attach(); err != nil {
		_ = j.Close()
		return nil, err
	}
	return j, nil
}

// Drop removes the epochs older than before: the job will not return to them. On a nearly full disk
// it also removes those before the oldest given to Begin, so that they do not make the job's own
// writes fail. Changes may go on meanwhile.
func (j *Journal) Drop(before job.Epoch) error {
	defer j.Share()()
	j.Env.Losses.TrackCommit() // epochs are dropped after a commit
	var errs []error
	for _, v := range j.Volumes {
		v.Store.Neighbours.MarkAppends()
		from := before
		if keepsStart(j.Volumes[0]) {
			from = 0
		}
		if from < v.Store.Oldest && v.Store.Space.NearlyFull() {
			from = v.Store.Oldest
			j.Env.Losses.RecordLoss(from-1, store.DescribeRemoval(v.Store.Place.Path))
		}
		errs = append(errs, v.Drop(func(e job.Epoch) bool { return e < from }), dropLogs(v, from))
	}
	j.Sweep()
	return errors.Join(errs...)
}

// Back restores all files to their state at an epoch, and begins that epoch again. Every node of
// the job calls it with the same claim, which no earlier call used: on each file system one node
// does the work, and the others return at once. From Flush until all calls have returned, all
// processes of the job must be frozen, and lost nodes must be unable to write. Refresh follows.
//
// A repeated claim gets the same answer, because the first answer may have been lost.
//
// Directories whose file system has no journal of the epoch stay as they are, and a note names
// them.
//
// Expected errors: ErrUnknownEpoch, when none has one; those of the file system, after which
// another call, with a new claim, starts over and gives the right result. For a lack of room that is ENOSPC by
// errors.Is, with a text that says how much is needed.
func (j *Journal) Back(ctx context.Context, to job.Epoch, claim string) (notes []string, err error) {
	typed, err := j.RollBack(ctx, to, claim, job.ConflictLeave)
	return job.Texts(typed), err
}

// RollBack is Back with typed notes, and a choice for files that somebody else has changed. Whatever the
// choice, data that may not be the job's is set aside before it is discarded; see AsideDirs.
//
// Expected errors: as Back; a *job.ConflictError for job.ConflictRefuse. With several nodes, ask Conflicts
// first: only then is no file system rolled back before another refuses.
func (j *Journal) RollBack(ctx context.Context, to job.Epoch, claim string, on job.OnConflict) (notes []job.Note, err error) {
	defer j.StandStill()()
	if j.last == nil || claim != j.last.claim {
		j.onConflict = on
		notes, err = j.back(ctx, to, claim)
		if refusal, ok := errors.AsType[*aside.RoomError](err); ok { // it says all that the user needs
			err = refusal
		}
		j.last = &answer{claim, notes, err}
	}
	return j.last.notes, j.last.err
}

// answer is what Back returned for a claim.
type answer struct {
	claim string
	notes []job.Note
	err   error
}

func (j *Journal) back(ctx context.Context, to job.Epoch, claim string) (notes []job.Note, err error) {
	lost, wiped := lostTrees(j, to)
	if !slices.ContainsFunc(j.Volumes, func(v *record.Volume) bool { return len(v.Store.Roots) > 0 && v.Store.Has(to) }) {
		for _, v := range j.Volumes {
			v.Late.Skip(to, claim)
		}
		return nil, fmt.Errorf("journal: epoch %d: %w", to, ErrUnknownEpoch)
	}
	for _, v := range j.Volumes {
		v.Quiesce()
		v.Forget()
	}
	if j.onConflict == job.ConflictRefuse {
		if err := j.refuse(ctx, to, claim); err != nil {
			return nil, err
		}
	}
	j.outcome = outside.Outcome{Settled: map[string]bool{}}
	if notes, err = backLogs(j, to, claim); err != nil {
		return notes, fmt.Errorf("journal: output files: %w", j.rollbackOf(j.Volumes[0]).ExplainFull(ctx, to, err))
	}
	for _, t := range wiped {
		_ = j.Env.Disk.Unlink(j.Volumes[0].Store.Place.FD, t.Link()) // another node may be quicker
	}
	for _, t := range lost {
		notes = append(notes, job.Notef(job.NoteFile, "what the job has changed below %s is not rolled back, as its journal %s is gone", t.Root, t.Place))
	}
	more, err := j.logsOf(j.Volumes[0]).RollBack(ctx, to, &j.outcome) // first: a playback would look like a change by somebody else
	if notes = append(notes, more...); err != nil {
		return notes, fmt.Errorf("journal: files outside of %s: %w", j.Volumes[0].Store.Dirs()[0], j.rollbackOf(j.Volumes[0]).ExplainFull(ctx, to, err))
	}
	for _, v := range j.Volumes {
		more, err := playVolume(ctx, v, j.rollbackOf(v), to, claim)
		for _, n := range append(more, v.Store.Report.TakeNotes()...) {
			if !slices.Contains(notes, n) {
				notes = append(notes, n)
			}
		}
		if err != nil {
			return notes, fmt.Errorf("journal: back to epoch %d in %s: %w", to, v.Store.Place.Path, j.rollbackOf(v).ExplainFull(ctx, to, err))
		}
	}
	j.Env.Losses.TrackRollback(to, j.Stores)
	j.Sweep()
	return notes, nil
}

// ErrUnknownEpoch says that there is no journal of the epoch to return to.
var ErrUnknownEpoch = playback.ErrUnknownEpoch

// End removes all journals of the job: its files are final. Every node may call it. If a playback
// was killed, End completes it first, because some files then exist only in a journal.
//
// Expected errors: ErrPlaying; those of the file system, after which the journals are there.
func (j *Journal) End() error {
	defer j.StandStill()()
	j.AwaitBackground()
	j.Env.Losses.TrackRollback(0, nil) // this removal is no loss
	var errs []error
	j.AttachTrees()
	for _, v := range slices.Backward(j.Volumes) { // the first one leads to the others
		v.Quiesce()
		v.Store.Neighbours.MarkAppends()
		v.Forget()
		if len(v.Store.Roots) > 0 || !isAwaited(j.Volumes[0].Store.Place.Path) {
			errs = append(errs, removePlace(v, j.rollbackOf(v)))
		}
	}
	return errors.Join(errs...)
}
