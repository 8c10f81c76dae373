// Package files decides when the files of a job are saved, put back and released, in one
// pod. It adds leases and retries to the driver of the journal, engine/undo.
package files

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
)

// Config is what Files need. All fields are required.
type Config struct {
	Spec    *job.Spec
	Node    job.NodeID
	First   bool // the first pod of the job, which has the files on whatever node it runs
	Witness func(context.Context, witness.Order) (witness.Answer, error)
	Leased  func() bool // the pod may stand in for others at this moment

	Replaces bool              // the pod is built in a recovery
	Overdue  func() bool       // its lease ran out so long ago that files may have gone back without it
	Overrun  func(job.Overrun) // tells the leader
	Settled  string            // path of podapi.Settled

	Log zerolog.Logger

	FromStart bool // epoch 0 is journaled; optional
}

// Files are the files that are rolled back with a job. The methods are called one at a time, except
// Final; those of overrun.go may be called at any time.
type Files struct {
	cfg    Config
	driver undo.Driver

	playing atomic.Bool // Back is under way
	lapsed  atomic.Bool // the lease ran out during a Back that has ended since
	halts   halts
	reports reports

	claim  string // of the newest Back
	failed error  // the result of that Back, nil = success

	final   sync.Once
	removed chan struct{} // closed when no journal is left; made by final
}

// New returns the files of a pod, which may be none.
func New(cfg Config) *Files {
	f := &Files{cfg: cfg, driver: undo.Driver{Files: undo.FilesOf(cfg.Spec), Node: cfg.Node, FromStart: cfg.FromStart, IsTransient: scratchdir.MatchTransient(cfg.Spec.Env)}}
	f.driver.Witness = func(ctx context.Context, o witness.Order) (witness.Answer, error) { return f.cfg.Witness(ctx, o) }
	if cfg.Replaces {
		f.halts.why = ByRecovery
	}
	return f
}

// Driver returns the journal, for the steps of an engine.Session.
func (f *Files) Driver() *undo.Driver { return &f.driver }

const (
	// dropMax bounds how long a checkpoint waits for the removal of obsolete journals.
	dropMax = 5 * time.Second
	// finalMax bounds that wait at the end of a pod, and finalWait bounds it for one request.
	finalMax  = 30 * time.Minute
	finalWait = 2 * time.Second
)

// Committed forgets the epochs before the oldest that the job may still return to; 0 is none.
func (f *Files) Committed(ctx context.Context, oldest job.Epoch) {
	ctx, cancel := context.WithTimeout(ctx, dropMax)
	defer cancel()
	_ = f.logged("drop", f.driver.Drop(ctx, oldest)) // the next commit drops these epochs too
}

// Final removes the journals. It may be called at any time, and repeatedly.
//
// Expected errors: podapi.ErrRetry while the removal is under way; the pod must not end until it is done.
func (f *Files) Final(ctx context.Context) error {
	if !f.cfg.Spec.Undoes() {
		return nil
	}
	f.final.Do(func() {
		f.removed = make(chan struct{})
		go func() { // ends with pod-init, if not before
			defer close(f.removed)
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finalMax)
			defer cancel()
			for errors.Is(f.logged("end", f.driver.End(ctx)), journal.ErrPlaying) && ctx.Err() == nil {
				time.Sleep(finalWait) // another pod is putting files back, for a leader that was lost
			}
		}()
	})
	select {
	case <-f.removed:
		return nil
	case <-ctx.Done():
	case <-time.After(finalWait):
	}
	return fmt.Errorf("the journals of the job's files are being removed: %w", podapi.ErrRetry)
}

// logged logs the failure of an order that affects only disk space.
func (f *Files) logged(op string, err error) error {
	if err != nil && !errors.Is(err, witness.ErrNone) {
		f.cfg.Log.Warn().Err(err).Str("op", op).Msg("journals of files stay for a while")
	}
	return err
}

// Flush sends the file servers everything that the ranks wrote before they were stopped. Every pod
// must flush before any pod calls Back.
//
// Expected errors: podapi.ErrRetry when a server takes too long.
func (f *Files) Flush(ctx context.Context) error {
	if err := f.driver.Flush(ctx); err != nil {
		return fmt.Errorf("%w: %w", err, podapi.ErrRetry)
	}
	return nil
}

// RollBack puts all files back to their state at an epoch. It returns only when the work has stopped, as
// no other pod may start earlier; the work stops soon after ctx ends. notes list what was not put
// back. Repeating a failed claim returns the same error, as the work would otherwise count as done.
// on is the choice for files that somebody else has changed.
//
// Expected errors: podapi.ErrRetry without a lease, and nothing was done; job.ErrConflict; those of the file
// system, after which another claim may succeed.
func (f *Files) RollBack(ctx context.Context, e job.Epoch, claim string, on job.OnConflict) (notes []job.Note, err error) {
	if f.failed != nil && f.claim == claim {
		return nil, f.failed
	}
	f.awaitLease(ctx)
	f.playing.Store(true) // first: a lease that runs out from now on ends the pod
	defer f.playing.Store(false)
	if !f.cfg.Leased() {
		return nil, fmt.Errorf("the lease of the pod has run out: %w", podapi.ErrRetry)
	}
	if err := f.play(); err != nil {
		return nil, err
	}
	f.claim, f.failed = claim, nil
	f.reports.forget()
	notes, f.failed = f.driver.RollBack(ctx, undo.Target{Epoch: e, Claim: claim, OnConflict: on, Optional: !f.cfg.First, Rebuilds: f.cfg.Replaces})
	f.lapsed.Store(f.cfg.Overdue())
	return notes, f.failed
}

// Refresh makes this node see the files as they were put back, maybe by another one. All pods have
// returned from Back, and no rank of this one has been put back yet.
//
// Expected errors: those of the file system.
func (f *Files) Refresh(ctx context.Context) error { return f.driver.Refresh(ctx) }

// awaitLease gives a newly built pod time to get its first lease: a refusal would cost one more
// recovery.
func (f *Files) awaitLease(ctx context.Context) {
	const long, short = 100 * time.Millisecond, 2 * time.Millisecond
	for begin := time.Now(); !f.cfg.Leased() && ctx.Err() == nil && time.Since(begin) < long; {
		time.Sleep(short)
	}
}

// RecordStop records how the job leaves its files, once all processes of the pod have ended. A pod that
// lost its lease long ago does not know who has changed them since.
func (f *Files) RecordStop() {
	if f.cfg.Overdue() {
		return
	}
	if err := f.driver.Stopped(); err != nil {
		f.cfg.Log.Warn().Err(err).Msg("state of the files not recorded")
	}
}

// Footprint is to be stored in the image of the last Begin.
func (f *Files) Footprint() undo.Footprint { return f.driver.Footprint() }

// Inherit takes the Footprint of the image that the pod is rebuilt from. Only then is it known what a missing
// journal means, so that note comes from here and not from Back.
func (f *Files) Inherit(before undo.Footprint) []job.Note { return f.driver.Inherit(before) }

// Playing reports whether files are being put back at this moment.
func (f *Files) Playing() bool { return f.playing.Load() }

// Wrote reports whether a recovery has found that ranks write files which go back with the job.
func (f *Files) Wrote() bool { return f.driver.Wrote() }

// WatchLosses reports the losses of the journal, at most until ctx ends. It may run beside the other methods.
func (f *Files) WatchLosses(ctx context.Context, report func(job.JournalLoss)) {
	if !f.cfg.Spec.Undoes() {
		return
	}
	var known job.JournalLoss
	await := func(ctx context.Context, o witness.Order) (witness.Answer, error) {
		o.Known = new(known) // so that neither process wakes while nothing is lost
		return f.cfg.Witness(ctx, o)
	}
	undo.WatchLosses(ctx, await, func(l job.JournalLoss) {
		known = l
		report(l)
	})
}
