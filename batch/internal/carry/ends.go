package carry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
)

// errEarly says that there is nothing to go on from, and that another run would end as this one.
var errEarly = errors.New("the run ended before the first checkpoint of the program")

// stop ends this run of a program that has not finished.
func (d *driver) stop(ctx context.Context, early bool) (e machine.Stopped, err error) {
	if d.saver.final != 0 && !d.state.Interrupted() {
		d.noteIdleRun(d.saver.final)
	}
	d.streams.Drop()
	if !d.Cluster { // it records the state of its files, for which no time is left after the requeue
		_ = d.program.Close() // drive reports the error
		d.streams.Close()
	}
	d.account(0)
	_ = d.step.Save() // only figures are new
	if early {
		if err := d.step.CountEarlyEnd(); err != nil {
			return e, err
		}
	}
	mark, err := d.step.NewestMark()
	if err = errors.Join(err, d.guard.Exit(ctx, d.copyTime(), d.state.Interrupted())); err != nil {
		return e, err
	}
	if mark == nil || mark.Temp { // else it can continue only on this node, with these files
		if err := d.step.Record.RemoveTemp(); err != nil {
			d.Say("temporary files stay: " + err.Error())
		}
	}
	e.Progress, err = d.step.GetsFurther()
	return e, err
}

// finish records the end of a program that has ended by itself.
func (d *driver) finish(ctx context.Context, a machine.Finish) error {
	d.room.stop()
	d.saver.repair(ctx)
	if p, ok := d.program.(Scratcher); ok {
		d.space.RecordResults(ctx, p.CreatedScratch)
	}
	d.keepFindings(ctx)
	if err := errors.Join(d.program.Close(), d.streams.Drain()); err != nil { // nobody writes any more
		return err
	}
	d.report(d.streams.CheckReplays())
	if d.awaitsPreflight() && d.saver.count == 0 {
		d.tell("--preflight: the program ended before a checkpoint could be tried")
	}
	d.account(0)
	d.status = d.verdict(a.Status)
	d.series.noteEnd()
	var kept bool
	var err error
	if !a.Replayed {
		kept, err = d.keepFailed(ctx, a.Status)
	}
	if !kept && err == nil { // recordEnd removes the checkpoints
		err = d.recordEnd(ctx)
	}
	if err != nil {
		d.Say("that the program has ended is not noted, and another run of the job would go on before its end: " + err.Error())
	}
	return d.guard.Exit(ctx, d.copyTime(), d.state.Interrupted())
}

func (d *driver) recordEnd(ctx context.Context) error {
	m := ledger.Mark{Ran: d.ran(), Time: time.Now(), Node: host.Name(), Last: true}
	if d.step.Ledger.Job.ID != "" { // else no later run asks for the output
		if err := d.streams.Ended(&m); err != nil {
			return err
		}
		if err := d.streams.Keep(ctx, &m); err != nil {
			return err
		}
	}
	return d.step.Ended(ctx, uint32(d.status), m)
}

// end turns the outcome of a run into the results of Run.
func (d *driver) end(ctx context.Context, e machine.End) (unix.WaitStatus, error) {
	r := &d.step.Record
	switch e.Outcome {
	case machine.Finished:
		return d.status, nil
	case machine.Continues:
		if errors.Is(d.queue.err, system.ErrResubmit) {
			d.tell("%v%s", d.queue.err, d.resumeHint())
		} else if d.queue.err != nil {
			d.tell("%v", d.queue.err)
		}
		return 0, system.ErrSaved
	case machine.Discarded, machine.Unfit:
		d.room.stop()
		d.account(0)
		if e.Outcome == machine.Discarded {
			d.failure = nil // it was not wanted any more
			d.cancelled = !slices.Contains(d.rules.RerunCodes, e.Status.ExitStatus()) && !d.requeuedItself()
		}
		err := errors.Join(d.failure, d.program.Close(), d.streams.Drain())
		if k := (keeper{d.carrier}); d.cancelled && !d.saver.orders.has(ledger.VerbKill) && k.keepsCancelled() {
			return e.Status, errors.Join(err, k.keepCancelled(e.Status))
		}
		return e.Status, errors.Join(err, d.step.Forget(ctx))
	case machine.Killed:
		if len(r.Marks) > 0 {
			d.Say(fmt.Sprintf("ended by %v, and stored in %s: another run of the job goes on from there%s", e.Status.Signal(), d.step.Dir, d.resumeHint()))
		}
		r.Returned, r.NotRequeued = true, "the program was ended by "+unix.SignalName(e.Status.Signal())
		return e.Status, d.step.Save()
	case machine.Stuck:
		r.NotRequeued = fmt.Sprintf("%d runs got no further than checkpoint %d", ledger.MostEarlyEnds, d.run().From)
		d.Say("the job is not requeued again: " + r.NotRequeued + d.resumeHint())
		return e.Status, d.step.Save()
	case machine.AtLimit:
		err := d.endAtLimit()
		d.guard.PrepareNextRun(ctx)
		d.packSandbox()
		return 0, err
	case machine.TooEarly:
		return 0, errEarly
	case machine.NotRequeued:
		return 0, storedError{fmt.Errorf("the job is stored, and ends: %w%s", d.queue.err, d.resumeHint())}
	case machine.HandedOver:
		return 0, storedError{fmt.Errorf("the job continues as job %s", d.queue.successor)}
	}
	if errors.Is(d.failure, job.ErrConflict) && d.step.Ledger.Job.ID != "" {
		d.Say("the job ends, and its checkpoint stays" + d.resumeHint())
	}
	d.streams.Drop()
	return 0, d.failure
}
