package story

import (
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/internal/base/wait"
)

// requeued runs the program under its own launcher until it has ended by itself, and keeps
// its result under name. Every event kills it; after the queue it starts from scratch.
func (t *teller) requeued(ctx context.Context, name string, events []Event, queue time.Duration) (Lane, error) {
	var lane Lane
	began := time.Now()
	for i := 0; ; i++ {
		killAt := time.Duration(math.MaxInt64) // the last run has no limit
		if i < len(events) {
			killAt = duration(events[i].At)
		}
		r, err := t.plainRun(ctx, name, began, killAt)
		if err != nil {
			return lane, err
		}
		lane.Runs = append(lane.Runs, r)
		if !r.Killed {
			return lane, nil
		}
		t.Say("  %s: killed, %s of work are lost", events[i].Kind, Clock(r.End-r.Begin))
		if !wait.Sleep(ctx, duration(r.End)+queue-time.Since(began)) {
			return lane, context.Cause(ctx)
		}
	}
}

// plainRun is one run, in a fresh directory, of the lane that has begun at began.
func (t *teller) plainRun(ctx context.Context, name string, began time.Time, killAt time.Duration) (Run, error) {
	work, err := os.MkdirTemp(t.dir, "w")
	if err != nil {
		return Run{}, fmt.Errorf("story: %w", err)
	}
	defer func() { _ = os.RemoveAll(work) }()
	begin := time.Since(began).Seconds()
	// What a killed launcher leaves in its TMPDIR is removed with ours.
	l, err := bench.StartIn(ctx, work, append(os.Environ(), "TMPDIR="+t.dir), slices.Concat(t.own, t.Command)...)
	if err != nil {
		return Run{}, err
	}
	defer l.Stop()
	if err := l.RunFor(ctx, killAt-time.Since(began)); err != nil {
		return Run{}, err
	}
	if !l.Over() {
		now := time.Since(began).Seconds()
		return Run{Begin: begin, Going: begin, Leaving: now, End: now, Killed: true}, nil
	}
	end, err := finish(l, began)
	if err != nil {
		return Run{}, fmt.Errorf("the program fails under %s (it runs in an empty directory: name its input by absolute paths): %w", t.story.Launcher, err)
	}
	return Run{Begin: begin, Going: begin, Leaving: end, End: end}, t.keep(name, work)
}
