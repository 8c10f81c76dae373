package engine

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/pause"
)

// roomAfter is the delay from MPI_Init or a release until room is made for the next copy of memory:
// the programs first allocate their working memory.
const roomAfter = time.Second

// WantRoom asks Run for room for the next copy of memory, so that the stall of the
// next checkpoint does not pay for it. Safe for concurrent use.
func (e *Engine) WantRoom() {
	select {
	case e.room <- struct{}{}:
	default: // asked for already
	}
}

// lookNow has Run check at once whether memory is short: there are new copies, so the time that it
// planned to wait may be too long.
func (e *Engine) lookNow() {
	select {
	case e.look <- struct{}{}:
	default: // asked for already
	}
}

// warnAgain is how long a failure to free the copies is not logged again; it usually persists.
const warnAgain = time.Minute

// How long an image may take to open before memory is freed without it. Running ranks may be growing
// meanwhile. Stopped ones only wait, but so does the whole recovery.
const (
	patienceRunning = 100 * time.Millisecond
	patienceStopped = 2 * time.Second
)

// relieve frees copies of memory when the ranks need it, until ctx ends. It never waits for an op:
// ranks grow while an image is written, too.
func (e *Engine) relieve(ctx context.Context) {
	t := time.NewTimer(0)
	defer t.Stop()
	var warned time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.look:
		case <-t.C:
		}
		next, err := e.pod.Relieve(e.images, patienceRunning)
		if err != nil && time.Since(warned) > warnAgain {
			e.cfg.Log.Warn().Err(err).Msg("copies of memory are kept although it is short")
			warned = time.Now()
		}
		t.Reset(next)
	}
}

// Run makes room on request, and frees it when the ranks need the memory, until ctx ends. idle calls
// its function only if the ranks run and the engine is not in use, and cancels it when an op arrives.
func (e *Engine) Run(ctx context.Context, idle func(context.Context, func(context.Context) error) error) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { e.relieve(ctx) })
	t := time.NewTimer(time.Hour)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-e.room:
			t.Reset(roomAfter)
			continue
		case <-t.C:
		}
		err := idle(ctx, e.makeRoom)
		e.lookNow()
		switch {
		case errors.Is(err, context.Canceled): // an op came first
			t.Reset(roomAfter)
		case errors.Is(err, pause.ErrBudget):
			e.cfg.Log.Debug().Err(err).Msg("no room for a spare copy of memory")
		case err != nil && ctx.Err() == nil:
			e.cfg.Log.Warn().Err(err).Msg("no room for the next copy yet: the next stall is longer")
		}
	}
}

func (e *Engine) makeRoom(ctx context.Context) error {
	ranks := e.cfg.Ranks()
	if !slices.ContainsFunc(ranks, func(r Rank) bool { return r.PID != 0 }) {
		return nil // all have ended
	}
	if err := e.setRanks(ranks); err != nil {
		return err
	}
	return e.pod.Prepare(ctx)
}
