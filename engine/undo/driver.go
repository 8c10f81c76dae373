// Package undo drives the file journal of one pod, for a cluster, `lam batch` and `lam proc` alike: it
// begins epochs, rolls files back, and decides what it means when that is not possible.
//
// A [Driver] sends orders to the witness in the pod's init. A command that has no connection to that init
// uses [Detached], which carries out the same orders in its own process.
package undo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
)

// Witness carries out an order. Its errors are those of witness.Ask.
type Witness func(context.Context, witness.Order) (witness.Answer, error)

// FilesOf returns the files that are rolled back with a job of a cluster.
func FilesOf(s *job.Spec) journal.Config {
	if !s.Undoes() {
		return journal.Config{Exempt: s.FilesExempt, AsideLimit: s.FilesAsideLimit}
	}
	return journal.Config{Dirs: s.FilesDirs, Key: s.FilesKey, Exempt: s.FilesExempt, AsideLimit: s.FilesAsideLimit}
}

// WithScope returns files with the exempt patterns of scope added, and with its budget if it has one.
func WithScope(files, scope journal.Config) journal.Config {
	files.Exempt = slices.Concat(files.Exempt, scope.Exempt)
	slices.Sort(files.Exempt)
	files.Exempt, files.AsideLimit = slices.Compact(files.Exempt), cmp.Or(scope.AsideLimit, files.AsideLimit)
	return files
}

// Open starts the witness, before the first process of a pod. shared says that the job has other pods.
//
// Expected errors: witness.ErrNone with the reason, and the pod may run without a witness;
// statefile.ErrNewer and those of a context, and it must not run.
func Open(ctx context.Context, ask Witness, files journal.Config, shared bool) error {
	if len(files.Dirs) == 0 {
		return fmt.Errorf("%w: the job does not ask for it", witness.ErrNone)
	}
	_, err := ask(ctx, witness.Order{
		Op: witness.Open, Dirs: files.Dirs, Key: files.Key, Exempt: files.Exempt, AsideLimit: files.AsideLimit, Shared: shared,
	})
	interrupted := ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded)
	if err == nil || errors.Is(err, witness.ErrNone) || errors.Is(err, statefile.ErrNewer) || interrupted {
		return err
	}
	return fmt.Errorf("%w: %w", witness.ErrNone, err)
}

// OpenWithoutJournal replaces Open for a pod that needs the witness only for its Redirect. A witness that cannot
// cover its directories serves that, and leaves alone the calls that a journal records.
//
// Expected errors: those of a context and of the transport.
func OpenWithoutJournal(ctx context.Context, ask Witness) error {
	if _, err := ask(ctx, witness.Order{Op: witness.Open, Dirs: []string{os.DevNull}, Key: "none"}); !errors.Is(err, witness.ErrNone) {
		return err
	}
	return nil
}

// Absent stands in for a witness that could not be opened: it answers every order with why.
func Absent(why error) Witness {
	return func(context.Context, witness.Order) (witness.Answer, error) { return witness.Answer{}, why }
}

// Driver drives the journal of one pod. Begin, RollBack, Footprint and Inherit are called one at a
// time, the other methods at any time.
type Driver struct {
	Files   journal.Config // without Dirs, the methods do nothing
	Witness Witness
	Node    job.NodeID // for messages; "" without a cluster
	// FromStart says that the journal sees the job's changes from its start on, not only from the first Begin.
	FromStart bool
	// Root is the file tree of the processes; "" is ours.
	Root string
	// IsTransient is as from scratchdir.MatchTransient. It may be nil.
	IsTransient func(path string) bool

	outside    []OutsideFile
	candidates []string // for outside

	changed   bool       // as in Footprint
	inherited bool       // Inherit was called
	held      []job.Note // for Inherit

	begun job.Epoch   // the first epoch that was begun here, 0 = none
	back  atomic.Bool // the files are as at the epoch that the pod returns to
	used  atomic.Bool // an epoch was begun or restored
	wrote atomic.Bool // some rollback has found files in a journal

	restored atomic.Pointer[[]string]        // journal.RestoredDirs; set before back
	followed atomic.Pointer[[]string]        // likewise journal.FollowedDirs
	settled  atomic.Pointer[map[string]bool] // of the last rollback
	scratch  atomic.Pointer[map[string]bool] // likewise: see ChangedScratch
}

func (d *Driver) ask(ctx context.Context, o witness.Order) (witness.Answer, error) {
	if len(d.Files.Dirs) == 0 {
		return witness.Answer{}, nil
	}
	return d.Witness(ctx, o)
}

// tell sends an order that has nothing to do if there is no witness.
func (d *Driver) tell(ctx context.Context, o witness.Order) error {
	if _, err := d.ask(ctx, o); !errors.Is(err, witness.ErrNone) {
		return err
	}
	return nil
}

// Begin preserves the current state of the files as that of epoch e, while all processes of the job are
// frozen. The job returns to no epoch before oldest, 0 if that is not known. The result lists what a
// rollback to e will not restore. Without a witness that is all files, which is no error.
//
// Expected errors: one that names what prevents the checkpoint.
func (d *Driver) Begin(ctx context.Context, e, oldest job.Epoch, writers []witness.Writer) (job.Stay, error) {
	a, err := d.ask(ctx, witness.Order{Op: witness.Begin, Epoch: e, Oldest: oldest, Writers: writers})
	if errors.Is(err, witness.ErrNone) {
		return job.Stay{Notes: []string{d.Unprotected(err)}}, nil
	}
	d.used.Store(true)
	d.sampleOutside(ctx, a.Written)
	d.changed = d.changed || a.Wrote || len(a.Outside) > 0
	if err == nil && d.begun == 0 {
		d.begun = e
	}
	return job.Stay{Outside: a.Outside, Notes: a.Notes}, err
}

// Drop removes the journals of the epochs before oldest; 0 removes none.
func (d *Driver) Drop(ctx context.Context, oldest job.Epoch) error {
	if oldest == 0 {
		return nil
	}
	return d.tell(ctx, witness.Order{Op: witness.Drop, Epoch: oldest})
}

// Flush sends the writes of the stopped processes to the file servers. Every pod of a job flushes before
// any rolls back.
func (d *Driver) Flush(ctx context.Context) error {
	return d.tell(ctx, witness.Order{Op: witness.Flush})
}

// Target describes a rollback.
type Target struct {
	Epoch      job.Epoch
	Claim      string // the same for all pods, and unique to this attempt
	OnConflict job.OnConflict

	// Optional says that the pod does not depend on the journal that its predecessor kept, which may
	// be on the disk of a lost node.
	Optional bool
	// Rebuilds says that the pod was built empty, and calls Inherit when it has read its image.
	Rebuilds bool
	// Exact says that the processes were killed while they were frozen for the epoch, so they changed nothing
	// after it.
	Exact bool
}

// RollBack restores the files to their state at an epoch, and returns what it could not restore. A missing
// journal is such a note, and no error.
//
// Expected errors: job.ErrConflict, and nothing was changed; *aside.RoomError and those of the file system, after which
// another claim may succeed.
func (d *Driver) RollBack(ctx context.Context, to Target) ([]job.Note, error) {
	d.back.Store(false)
	d.held = nil
	a, err := d.ask(ctx, witness.Order{Op: witness.Back, Epoch: to.Epoch, Claim: to.Claim, OnConflict: to.OnConflict})
	d.wrote.CompareAndSwap(false, a.Wrote)
	if errors.Is(err, witness.ErrNone) || errors.Is(err, journal.ErrUnknownEpoch) {
		if to.Rebuilds && to.Epoch > 0 && d.begun == 0 && !d.inherited {
			d.held = []job.Note{d.withoutJournal(to, err)}
			return typed(a), nil
		}
		return append(typed(a), d.withoutJournal(to, err)), nil
	}
	if err != nil {
		return nil, err
	}
	d.findRestored()
	d.settled.Store(&a.Settled)
	d.scratch.Store(setOf(a.Scratch))
	d.back.Store(true)
	d.used.Store(true)
	return typed(a), nil
}

// Refresh makes this node see the files as they were rolled back, maybe by another one. All pods have
// returned from RollBack.
func (d *Driver) Refresh(ctx context.Context) error {
	if !d.back.Load() {
		return nil
	}
	return d.tell(ctx, witness.Order{Op: witness.Refresh})
}

// Invalidate drops all journals unless the last RollBack played them: files that are restored without
// them no longer match their records. It is for a job with one pod.
func (d *Driver) Invalidate(ctx context.Context) error {
	if d.back.Load() || len(d.Files.Dirs) == 0 {
		return nil
	}
	j, err := journal.Find(d.Files)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(j.Forget(context.WithoutCancel(ctx)), j.Close())
}

// End removes the journals: the files are final.
//
// Expected errors: journal.ErrPlaying; those of the file system.
func (d *Driver) End(ctx context.Context) error { return d.tell(ctx, witness.Order{Op: witness.End}) }

// Wrote reports whether a rollback has found that the job changes files in its directories.
func (d *Driver) Wrote() bool { return d.wrote.Load() }

// Undone reports whether the journal restores the file at path, so that nobody else has to.
func (d *Driver) Undone(path string) bool {
	return d.back.Load() && !job.Within(path, d.Files.Caches()) &&
		(job.Within(path, *d.restored.Load()) || job.Within(path, *d.followed.Load()) && !aside.IsTransient(path))
}

func (d *Driver) findRestored() {
	d.restored.Store(new(journal.RestoredDirs(d.Files)))
	d.followed.Store(new(journal.FollowedDirs(d.Files)))
}
