package launch

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
)

// freezeAtOnce stands for an engine that has nothing else to do.
func freezeAtOnce(t *testing.T) func(func(Freezer) error) error {
	return func(do func(Freezer) error) error {
		tracer := ptrace.NewTracer(nil)
		defer func() { _ = tracer.Close() }() // nothing is frozen any more
		return do(func(ctx context.Context, pids []int) (frozen []*ptrace.Frozen, hung []int) {
			for _, pid := range pids {
				if f, err := tracer.Freeze(ctx, pid); err == nil {
					frozen = append(frozen, f)
				} else {
					t.Log(err)
				}
			}
			return frozen, nil
		})
	}
}

func spinningRanks(t *testing.T, overdue *atomic.Bool) *Processes {
	p, _ := twoRanks(t, "/bin/sh", "-c", "while :; do :; done")
	p.cfg.Overdue = overdue.Load
	formattest.Must(t, p.Launch(t.Context(), nothing, func(job.Rank) {}))
	return p
}

// A hold that comes and goes while the engine has the ranks frozen ends after their thaw.
func TestHoldWithinAFreeze(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		p, tracer := spinningRanks(t, new(atomic.Bool)), ptrace.NewTracer(nil)
		defer func() { _ = tracer.Close() }() // nothing is frozen any more
		heldSince := p.Holds.Freezing()
		var frozen []*ptrace.Frozen
		for _, r := range p.Ranks() {
			f, err := tracer.Freeze(t.Context(), r.PID)
			formattest.Must(t, err)
			frozen = append(frozen, f)
		}
		formattest.Must(t, p.Holds.Take(t.Context(), ByLease))
		if p.Holds.Drop(ByLease); !heldSince(frozen) || !p.Holds.Any() {
			t.Error("a checkpoint would not learn of the hold")
		}
		formattest.Must(t, thawAll(t.Context(), frozen))
		if p.Holds.Await(t.Context()); p.Holds.Any() {
			t.Error("the hold goes on")
		}
		awaitState(t, p, 'R')
	})
}

// pod-init has stopped the ranks at its alarm, and the supervisor is about to take ByLease. Nothing continues them in
// between; they go on when that holder is dropped.
func TestNoContinueWithoutALease(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		var overdue atomic.Bool
		p, ctx := spinningRanks(t, &overdue), t.Context()
		formattest.Must(t, p.Holds.Take(ctx, ByUser))
		overdue.Store(true)
		for _, err := range []error{p.Holds.FreezeHeld(ctx, nil), p.Holds.Continuing(nothing)} {
			if !errors.Is(err, ErrUnleased) {
				t.Errorf("continued: %v", err)
			}
		}
		p.Holds.Drop(ByUser)
		formattest.Must(t, freezeAtOnce(t)(func(f Freezer) error { return p.Holds.continueAll(ctx, f, true) }))
		awaitState(t, p, 'T')
		formattest.Must(t, p.Holds.Take(ctx, ByLease))
		overdue.Store(false)
		p.Holds.Drop(ByLease)
		awaitState(t, p, 'R')
	})
}
