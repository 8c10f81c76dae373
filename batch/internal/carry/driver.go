package carry

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/batch/internal/rerun"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// driver feeds package machine with the events of a running program, and carries out its actions.
type driver struct {
	*carrier
	state    machine.State
	saver    saver
	queue    requeuer
	exits    chan ended
	removals <-chan struct{}
	orders   <-chan ledger.Order
	failing  sync.WaitGroup  // calls of failNode
	status   unix.WaitStatus // of a program that has finished, after its findings
	failure  error           // of the engine, or of --preflight
}

// ended is the result of a program.
type ended struct {
	status unix.WaitStatus
	err    error
}

// drive checkpoints the program and handles signals until the program or its run ends. early is a signal that
// came before the program ran, or nil.
func (c *carrier) drive(ctx context.Context, early os.Signal) (status unix.WaitStatus, err error) {
	d := &driver{carrier: c, queue: requeuer{carrier: c}, exits: make(chan ended, 1)}
	d.state = machine.New(d.policy())
	d.saver.carrier, d.saver.oomKills, d.saver.newest = c, host.OOMKills(), c.run().From
	waiting, forget := context.WithCancel(ctx)
	d.saver.watchLosses(waiting)
	go func() {
		status, err := c.program.Wait(waiting)
		d.exits <- ended{status, err}
	}()
	defer func() {
		d.follower.set(ctx, false)
		d.saver.join(true)
		c.room.stop()
		forget()
		d.failing.Wait()
		err = errors.Join(err, c.program.Close(), c.images.Close())
	}()
	d.removals, d.orders = c.backup.Watch(waiting)
	d.queue.allowRequeue(ctx)
	end, err := d.handle(ctx, machine.Started{})
	for e := machine.Event(d.signal(early)); end == nil && err == nil; {
		if end, err = d.handle(ctx, e); end == nil && err == nil {
			d.follower.set(ctx, d.state.Computing())
			e = d.await(waiting)
		}
	}
	if err != nil {
		return 0, err
	}
	return d.endOrdered(ctx, *end)
}

func (d *driver) policy() machine.Policy {
	runs := d.step.Record.Runs
	from := d.run().From
	p := machine.Policy{
		Form: machine.Call{}, Interval: d.Interval, Named: d.Named, Margin: d.Margin, Preflight: d.awaitsPreflight(),
		InJob: d.step.Ledger.Job.ID != "", Cluster: d.Cluster,
		MustExit: d.rules.Apply(), Transfers: d.rules.HasSandbox(), RerunCodes: d.rules.RerunCodes,
		Repeats: from > 0 && len(runs) >= ledger.MostEarlyEnds && runs[len(runs)-ledger.MostEarlyEnds].From == from,
	}
	_, p.Scratch = d.program.(Scratcher)
	p.TimeLeft, p.LastRun = d.Limits.left(runs)
	if d.Script != nil {
		warning, before := d.Script.Warning()
		p.Form = machine.Script{Warning: warning, Before: before}
	}
	return p
}

func (d *driver) now() time.Duration { return time.Since(d.start) }

// await returns the next event that is no reply, or nil.
func (d *driver) await(ctx context.Context) machine.Event {
	timer := time.NewTimer(d.state.Wait(d.now()))
	defer timer.Stop()
	select {
	case e := <-d.exits:
		return d.exited(e)
	case s := <-d.Signals:
		return d.signal(s)
	case s := <-d.watched.queue:
		return d.signal(s)
	case <-d.watched.boundaries:
		return machine.StepBegan{}
	case <-d.removals:
		if d.saver.done == nil && d.saver.repair(ctx) {
			return machine.Requested{}
		}
		return nil // a Tick would say that the run is out of time, if a checkpoint is under way
	case o := <-d.orders:
		if o.Verb == ledger.VerbFailNode {
			d.failing.Go(func() { failNode(ctx, d.program, o) })
			return nil
		}
		return d.saver.orders.accept(o)
	case <-d.program.Asks():
		return machine.Requested{}
	case loss := <-d.saver.pendingLosses():
		return d.saver.judgeLoss(loss)
	case r := <-d.saver.done:
		if d.saver.done = nil; errors.As(r.err, &PreflightError{}) && len(d.exits) == 0 {
			d.failure = r.err
			return machine.Checkpointed{Failed: true, Fatal: true}
		}
		return d.saver.record(r)
	case <-timer.C:
		if len(d.Signals) > 0 {
			return d.signal(<-d.Signals)
		}
		return machine.Tick{}
	}
}

func (d *driver) exited(e ended) machine.Exited {
	out := machine.Exited{Status: e.status}
	switch d.failure = e.err; {
	case errors.Is(e.err, ErrLost):
		out.Fault = machine.NodesLost
	case errors.Is(e.err, job.ErrConflict):
		out.Fault = machine.RecoveryRefused
	case e.err != nil:
		out.Fault = machine.EngineFailed
	}
	return out
}

// handle steps through an event and the replies that follow from it. It returns nil while the run goes on.
func (d *driver) handle(ctx context.Context, e machine.Event) (_ *machine.End, err error) {
	if s, ok := e.(machine.Signal); ok {
		defer d.streams.HoldEnds()()
		if s.Warns || machine.Terminates(s.Number) {
			d.streams.Signalled()
		}
	}
	for e != nil {
		var actions []machine.Action
		d.state, actions = machine.Step(d.state, d.now(), e)
		d.saver.suspended.Store(d.state.Suspended())
		d.resumes.Store(d.state.Resumes())
		e = nil
		for _, a := range actions {
			if end, ok := a.(machine.End); ok {
				return &end, nil
			}
			if e, err = d.perform(ctx, a); err != nil {
				return nil, err
			}
		}
	}
	return nil, nil
}

// perform carries out an action, and returns its reply if it has one. An error ends the run.
func (d *driver) perform(ctx context.Context, a machine.Action) (machine.Event, error) {
	switch a := a.(type) {
	case machine.Ask:
		return d.ask(ctx, a), nil
	case machine.Checkpoint:
		d.follower.set(ctx, false)
		d.saver.begin(ctx, a.Last, d.copyTime())
	case machine.Join:
		return d.saver.join(a.Abort), nil
	case machine.Measure:
		return d.measure(ctx), nil
	case machine.Forward:
		if !a.ToSteps {
			return nil, ignoreEnded(d.program.Signal(a.Signal))
		}
		d.Script.SignalSteps(a.Signal)
	case machine.Say:
		if !a.Info || !d.Quiet {
			d.Say(a.Text)
		}
	case machine.Salvage:
		d.salvage(ctx, a.Within)
	case machine.NoteCancel:
		keeper{d.carrier}.noteCancel()
	case machine.Stop:
		return d.stop(ctx, a.Early)
	case machine.Finish:
		return machine.Stopped{}, d.finish(ctx, a)
	case machine.PrepareNextRun:
		d.prepareNextRun(ctx, a.Within)
	case machine.Requeue:
		return machine.Requeued{Result: d.queue.requeue(ctx, a.OrSuccessor)}, nil
	}
	return nil, nil
}

// ignoreEnded drops the error for a program that has ended, as Wait will report.
func ignoreEnded(err error) error {
	if errors.Is(err, unix.ESRCH) {
		return nil
	}
	return err
}

func (d *driver) ask(ctx context.Context, q machine.Ask) (a machine.Answer) {
	time.Sleep(q.After)
	if !q.Local {
		took := wait.Stopwatch()
		if o, err := d.System.Outlook(ctx); err == nil {
			a.Answered, a.Outlook = true, o
		} else {
			a.Problem = err.Error()
		}
		a.Latency = took()
	}
	if q.Signal != 0 {
		a.Catches, _ = d.program.Catches(q.Signal) // not when it has ended
	}
	catches, err := d.program.Catches(unix.SIGTERM)
	a.DiesOfTerm, a.Disturbed = err == nil && !catches, d.disturbed()
	a.SelfRequeued, a.CallerStopped = d.requeuedItself(), d.guard.Stopped()
	if q.Local { // from the disk, as a checkpoint may be changing the record
		if s, err := ledger.ReadStep(d.step.Dir); err == nil {
			s.Ledger = d.step.Ledger
			a.Progress, _ = s.GetsFurther() // stop reports the error
		}
	}
	return a
}

func (d *driver) measure(ctx context.Context) machine.Measured {
	ctx, cancel := context.WithTimeout(ctx, system.TryAgain)
	defer cancel()
	bytes, err := d.program.(Scratcher).UnsavedScratch(ctx)
	return machine.Measured{Bytes: bytes, Failed: err != nil}
}

// copyTime returns how long the guard's copies may take without putting the next run at risk.
func (d *driver) copyTime() time.Duration {
	return min(max(rerun.MinCopyTime, d.state.Slack(d.now())/3), rerun.MaxCopyTime)
}
