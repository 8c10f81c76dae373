package eval

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/internal/api/control"
)

// trial measures one Case.
type trial struct {
	*Case
	program
	site *site
	work string

	// Of the round that is going on.
	nodes []string      // on which all its runs begin
	spare bool          // the loss of one of them is survived
	with  time.Duration // the whole run with one checkpoint; 0: not measured

	newest *bench.Run // the newest run under lampause
	missed string     // what that run did not measure because it ended first; "" if nothing
	outran bool       // it was much shorter than the one that was timed

	// Of the last undisturbed run under lampause.
	whole, timed time.Duration // from the start to the end; the part that the program times
	digits       string

	runs  int // that are over
	spent time.Duration
}

// runsInRound are the three runs that are timed, and the disturbed one.
const runsInRound = 4

// run is one way to run the program.
type run struct {
	kind string
	do   func(context.Context) error
}

// round does one run of each kind. The timed ones take turns in being first; the very first
// tells how long the program takes.
func (t *trial) round(ctx context.Context, number int, tell func(kind string)) error {
	if err := t.place(ctx); err != nil {
		return err
	}
	timed := []run{{"lampause", t.lampause}, {"own launcher", t.plain}, {"one checkpoint", t.oneCheckpoint}}
	first := number % len(timed)
	disturbed := run{"node loss and restart", func(ctx context.Context) error { return t.disturbed(ctx, number) }}
	t.with = 0
	for _, r := range append(append(timed[first:], timed[:first]...), disturbed) {
		began := time.Now()
		if err := t.insist(ctx, r, tell); err != nil {
			return fmt.Errorf("%s: %w", r.kind, err)
		}
		t.runs, t.spent = t.runs+1, t.spent+time.Since(began)
	}
	if t.with > 0 {
		t.CostS.Add((t.with - t.whole).Seconds())
		t.CostPercent.Add(100 * (t.with.Seconds()/t.whole.Seconds() - 1))
	}
	return nil
}

// repeats is how often a run is repeated that has outrun its disturbance.
const repeats = 2

// insist does a run. Disturbances are planned by the time of an undisturbed run, and costs are
// counted from it; if that turns out to have been slow, it is timed anew and the run is repeated.
func (t *trial) insist(ctx context.Context, r run, tell func(kind string)) error {
	tell(r.kind)
	for left := repeats; ; left-- {
		t.missed = ""
		if err := t.limited(ctx, r.do); err != nil || t.missed == "" {
			return err
		}
		if !t.outran || left == 0 {
			t.miss(t.missed + ": " + tooShort)
			return nil
		}
		tell(r.kind + ", once more, after another undisturbed run")
		if err := t.place(ctx); err != nil {
			return err
		}
		if err := t.limited(ctx, t.undisturbed); err != nil {
			return err
		}
	}
}

// limited ends a run that hangs, once it is known how long one takes.
func (t *trial) limited(ctx context.Context, run func(context.Context) error) error {
	limit := 24 * time.Hour
	if t.whole > 0 {
		limit = 10*t.whole + 3*commandLimit
	}
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("no end after %v", limit.Round(time.Second)))
	defer cancel()
	err := run(ctx)
	if err == nil {
		return nil
	}
	if t.newest != nil {
		_ = t.newest.Kill(ctx) // a job that hangs outlives its launcher; one that has ended refuses
	}
	if ctx.Err() != nil && !errors.Is(err, errLeft) {
		return context.Cause(ctx)
	}
	return err
}

// place chooses the nodes of a round. A loss changes which ones are spares.
func (t *trial) place(ctx context.Context) error {
	free, spare, err := idle(ctx, t.site.Client())
	if err != nil {
		return err
	}
	if len(free) < t.Nodes {
		return fmt.Errorf("%w: %d are left to compute on", ErrTooFewNodes, len(free))
	}
	t.nodes, t.spare = nil, spare
	for _, n := range free[:t.Nodes] {
		t.nodes = append(t.nodes, string(n.Node))
	}
	return nil
}

// verified returns the time that a program reports, if all went well with it.
func verified(o bench.Outcome, err error) (float64, error) {
	if _, err := bench.Good(o, err); err != nil {
		return 0, err
	}
	s, told := o.Seconds()
	if !told || !o.Verified() {
		return 0, fmt.Errorf("the program has not verified its result:\n%s%s", o.Stdout, o.Stderr)
	}
	return s, nil
}

func (t *trial) plain(ctx context.Context) error {
	// hydra waits for ever for a node that it has failed to reach.
	ctx, cancel := context.WithTimeout(ctx, 10*t.whole+time.Minute)
	defer cancel()
	run := func() (bench.Outcome, error) { return t.mpi.OnPlainNodes(ctx, t.Nodes, t.path) }
	if t.site.here != "" {
		run = func() (bench.Outcome, error) { return t.mpi.OnHosts(ctx, t.nodes, t.Ranks/t.Nodes, t.path) }
	}
	s, err := verified(run())
	if err == nil {
		t.PlainS.Add(s)
	}
	return err
}

// lampause counts a slow run like any other, as plain does.
func (t *trial) lampause(ctx context.Context) error {
	err := t.undisturbed(ctx)
	if err == nil {
		t.LamS.Add(t.timed.Seconds())
	}
	return err
}

// undisturbed learns how long the program takes, and its digits.
func (t *trial) undisturbed(ctx context.Context) error {
	j, err := t.start(ctx)
	if err != nil {
		return err
	}
	o, err := j.Wait()
	s, err := verified(o, err)
	if err != nil {
		return err
	}
	t.whole, t.timed, t.digits = o.Elapsed, time.Duration(s*float64(time.Second)), bench.Digits(o.Stdout)
	return nil
}

// tooShort is why a program of a small class leaves gaps.
const tooShort = "the program ends too soon; take a larger class"

func (t *trial) oneCheckpoint(ctx context.Context) error {
	j, err := t.start(ctx)
	if err != nil {
		return err
	}
	_ = j.RunFor(ctx, t.early()-time.Since(j.Began)) // the checkpoint fails likewise
	before, began := t.site.Waits(ctx, t.path), time.Now()
	done, err := t.site.Checkpoint(ctx, j.ID)
	if err != nil {
		return t.cutShort(ctx, j, "one checkpoint", err)
	}
	durable := time.Since(began)
	waited, known := t.site.Waits(ctx, t.path).Since(before)
	o, err := j.Wait()
	if _, err := verified(o, err); err != nil {
		return err
	}
	t.with = o.Elapsed
	t.DurableS.Add(durable.Seconds())
	if known {
		t.HeldMS.Add(done.StallMS + bench.Millis(waited))
	}
	t.StallMS.Add(done.StallMS)
	t.FirstMB.Add(float64(done.Bytes) / 1e6)
	return nil
}

// checkpointAt takes a checkpoint at the time d after the start of a job.
func (t *trial) checkpointAt(ctx context.Context, j *bench.Run, d time.Duration) (control.Checkpointed, error) {
	_ = j.RunFor(ctx, d-time.Since(j.Began)) // the checkpoint fails likewise
	return t.site.Checkpoint(ctx, j.ID)
}

// early is a time after the start at which the program is at work, with all its memory, and
// most of the run is still to come. The untimed part of the program may be all at its start.
func (t *trial) early() time.Duration {
	return min(max(t.whole-t.timed+t.timed/10, t.whole/4), t.whole*2/5)
}

// start starts the program under lampause, which takes no checkpoint by itself.
func (t *trial) start(ctx context.Context) (_ *bench.Run, err error) {
	t.newest, err = t.site.Submit(ctx, t.Program, nil, "--ckpt-interval", "off", "-wdir", t.work,
		"-H", strings.Join(t.nodes, ","), "-n", strconv.Itoa(t.Ranks), "-ppn", strconv.Itoa(t.Ranks/t.Nodes), t.path)
	return t.newest, err
}

// endingLimit is how long the launcher of a job may outlive its ranks.
const endingLimit = 5 * time.Second

// cutShort ends a run in which a step has failed with err. That is no error if the program
// got to its own end first; then the trial notes what it has missed.
func (t *trial) cutShort(ctx context.Context, j *bench.Run, what string, err error) error {
	select {
	case <-j.Ended():
		o, failed := j.Wait()
		if _, failed = verified(o, failed); failed == nil {
			t.missed, t.outran = what, o.Outran(t.whole)
			return nil
		}
		err = errors.Join(err, failed)
	case <-time.After(endingLimit):
	}
	_ = j.Kill(ctx) // err says more
	return err
}
