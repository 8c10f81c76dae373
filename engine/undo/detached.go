package undo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
)

// Reasons why an image has no journal.
var (
	errFinal = errors.New("there is no journal of them")
	errRuns  = errors.New("the program that the image was made of still runs")
)

// Detached is a Driver for a command that has no connection to the witness, and opens the journal itself.
// The user keeps the images, so it numbers epochs itself and ties each to its image.
type Detached struct {
	Driver
	proc    string           // the program's /proc; "" if it does not run
	journal *journal.Journal // nil: there is none
	none    error            // why the journal cannot be used
	to      Target           // chosen by Aim
}

// ForDetached returns ask with an Open that prepares the witness for a Detached.
func ForDetached(ask Witness) Witness {
	return func(ctx context.Context, o witness.Order) (witness.Answer, error) {
		o.Detached = true
		return ask(ctx, o)
	}
}

// Find opens the journal of files. It is no error if there is none. proc is the program's /proc, "" if it
// does not run.
//
// Expected errors: statefile.ErrNewer.
func Find(files journal.Config, proc string) (*Detached, error) {
	d := &Detached{Driver: Driver{Files: files}, proc: proc}
	d.Witness = d.do
	if len(files.Dirs) > 0 {
		files.Follow = true
		d.journal, d.none = journal.Find(files)
	}
	switch {
	case errors.Is(d.none, statefile.ErrNewer):
		return nil, d.none
	case errors.Is(d.none, fs.ErrNotExist):
		d.none = errFinal
	}
	return d, nil
}

// do is the Witness of d.
func (d *Detached) do(ctx context.Context, o witness.Order) (a witness.Answer, err error) {
	switch {
	case d.none != nil:
		err = fmt.Errorf("%w: %w", witness.ErrNone, d.none)
	case o.Op == witness.Begin:
		a.Notes, err = d.journal.Begin(ctx, o.Epoch, o.Oldest, witness.Writers(d.proc, o.Writers))
	case o.Op == witness.Back:
		if d.proc != "" {
			d.journal.Suspect(func() []journal.Writer { return witness.Unseen(d.proc) })
		}
		a.Findings, err = d.journal.RollBack(ctx, o.Epoch, o.Claim, o.OnConflict)
		a.Settled = d.journal.Settled()
	default:
		err = fmt.Errorf("files: %s: %w", o.Op, errors.ErrUnsupported)
	}
	return a, err
}

// Close closes the journal. It may be called again.
func (d *Detached) Close() error {
	j := d.journal
	if j == nil {
		return nil
	}
	d.journal, d.none = nil, fs.ErrClosed
	return j.Close()
}

// BeginFor begins the next epoch for the image at path. The epoch is 0 without a journal.
func (d *Detached) BeginFor(ctx context.Context, path string, writers []witness.Writer) (e job.Epoch, stay job.Stay, err error) {
	if d.journal != nil {
		if e, err = d.journal.Next(); err != nil {
			return 0, stay, err
		}
	}
	if stay, err = d.Begin(ctx, e, 0, writers); err == nil && e > 0 {
		err = d.journal.Tie(e, path)
	}
	return e, stay, err
}

// Prune drops the epochs whose images the user has removed.
func (d *Detached) Prune() error {
	if d.journal == nil {
		return nil
	}
	return d.journal.Prune(func(path string) bool {
		_, err := os.Stat(path)
		return !errors.Is(err, fs.ErrNotExist)
	})
}

// TakeOver reports whether a restarted program can continue the journal. It gives a killed program time
// to exit.
func (d *Detached) TakeOver(ctx context.Context) bool {
	const limit, poll = 3 * time.Second, 15 * time.Millisecond
	for begin := time.Now(); d.journal != nil && !d.journal.Alone(); time.Sleep(poll) {
		if ctx.Err() != nil || time.Since(begin) > limit {
			d.none = errRuns
			break
		}
	}
	return d.journal != nil && d.none == nil
}

// Aim chooses the epoch that Play restores, of the journal with the given key, and returns a note if there
// is no such epoch. Undone holds from then on, so that the rollback of the processes can be planned first.
func (d *Detached) Aim(key string, e job.Epoch, on job.OnConflict) []job.Note {
	to := Target{Epoch: e, Claim: rand.Text(), OnConflict: on}
	if d.none == nil && (d.journal == nil || d.Files.Key != key || !d.journal.Has(e)) {
		d.none = journal.ErrUnknownEpoch
	}
	if d.none != nil {
		return []job.Note{d.withoutJournal(to, d.none)}
	}
	d.to = to
	d.findRestored()
	d.back.Store(true)
	return nil
}

// Unrecorded returns the note for a return to an image after which no witness has recorded the changes of
// files. exact is as in Target.
func (d *Detached) Unrecorded(exact bool) job.Note {
	return d.withoutJournal(Target{Exact: exact}, errors.New("their changes were not recorded"))
}

// Plays reports whether Aim has found its epoch.
func (d *Detached) Plays() bool { return d.to.Epoch > 0 }

// Target returns the epoch that Aim has found, or 0.
func (d *Detached) Target() job.Epoch { return d.to.Epoch }

// CheckInputs refuses a restart, before Play, if others have changed the files that the processes of m read.
//
// Expected errors: those of Check and of Inputs.Conflicts.
func (d *Detached) CheckInputs(ctx context.Context, m *image.Manifest, policy job.FilePolicy, on job.OnConflict) error {
	found, err := Inputs{Files: d.Files, Epoch: d.to.Epoch, Policy: policy, OnConflict: on}.Conflicts(ctx, m)
	if len(found) > 0 {
		return Check(d.Files, d.to.Epoch, on, found...)
	}
	return err
}

// Play rolls the files back, however long that takes, because a partial rollback is useless. For the same
// reason it completes one during which an earlier command was killed, even without an epoch to restore.
//
// Expected errors: as RollBack.
func (d *Detached) Play(ctx context.Context) ([]job.Note, error) {
	switch {
	case d.Plays():
		return d.RollBack(context.WithoutCancel(ctx), d.to)
	case d.journal == nil, errors.Is(d.none, errRuns):
		return nil, nil
	}
	return nil, d.journal.Finish()
}

// Begun reports whether there was a checkpoint.
func Begun(files journal.Config) bool {
	j, err := journal.Find(files)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	next, err := j.Next()
	return errors.Join(err, j.Close()) != nil || next > 1
}
