package carry

import (
	"context"
	"errors"
	"time"

	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/internal/base/wait"
)

// Remains is a Program that may have left a newer checkpoint than the stored ones when it ended
// with ErrLost.
type Remains interface {
	// Remains stores that checkpoint. The next run puts the program's outputs back to where
	// they were at an earlier checkpoint, at which Hooks.Standing was called with printed.
	//
	// Expected errors: one when the image lacks some of what was printed since.
	Remains(ctx context.Context, images *image.JobDir, printed string) (Saved, error)
}

// salvage stores what is left of a program that is lost, and then ends it.
func (d *driver) salvage(ctx context.Context, limit time.Duration) {
	d.room.stop()
	if p, ok := d.program.(Remains); ok {
		ctx, cancel := wait.WithTimeout(ctx, limit)
		defer cancel()
		if err := adopt(ctx, d.step, p.Remains); err != nil && !errors.Is(err, errNotBefore) { // it then starts from scratch
			d.Say("no newer checkpoint could be fetched from the nodes: " + err.Error())
		}
	}
	if err := d.program.Close(); err != nil {
		d.Say(err.Error())
	}
}

// AttendAlone calls store periodically to checkpoint a program whose script is lost. Before the run
// ends, or when told announces its end, a last checkpoint ends the program. A checkpoint under way
// outlasts ctx. store returns what it has cost.
//
// Expected errors: ctx's; if the run is told to end, the reason why there is no last checkpoint: the
// program goes on.
func AttendAlone(ctx context.Context, s system.System, told <-chan struct{}, say func(string), store func(ctx context.Context, last bool) (NodesCost, error)) error {
	var lost NodesCost
	left, since, took := system.Unlimited, time.Duration(0), time.Duration(0)
	pass := func(d time.Duration) {
		if since += d; left != system.Unlimited {
			left = max(0, left-d)
		}
	}
	said := ""
	for ending, failed := false, false; ; {
		begun := time.Now()
		o, err := s.Outlook(ctx)
		if err == nil {
			left = o.Left
		}
		pause, last := machine.Unattended(left, since, took, lost.Stored, lost.Nodes)
		switch {
		case err == nil && o.Fate == system.Cancelled:
			return system.ErrCancelled
		case ending || err == nil && o.Fate != system.Running:
			pause, last, ending = 0, true, true
		case failed:
			pause = max(pause, system.TryAgain)
		}
		select {
		case <-told:
			told, ending = nil, true
			continue
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(min(pause, machine.AskEvery)):
		}
		pass(time.Since(begun))
		if pause > machine.AskEvery || last && pause > machine.Reserve {
			continue // the limit may have been moved, as by a suspension
		}
		elapsed := wait.Stopwatch()
		if last {
			if ending {
				left = min(left, o.Grace)
			}
			err = insisting(context.WithoutCancel(ctx), s, left, store)
		} else {
			before := lost
			if lost, err = store(context.WithoutCancel(ctx), false); err != nil { // the try has cost time, too
				lost = NodesCost{Stored: max(before.Stored, cost.Guess(elapsed())), Nodes: before.Nodes}
			}
		}
		spent := elapsed()
		if err == nil && last || ending {
			return err
		}
		if failed = err != nil; failed && numbers.ReplaceAllString(err.Error(), "") != said {
			said = numbers.ReplaceAllString(err.Error(), "")
			say("not checkpointed: " + err.Error())
		}
		since, took = 0, max(spent, time.Second)
		pass(spent)
	}
}

// insisting stores the last checkpoint of a run. If that takes longer than the run has left,
// it asks for the next run meanwhile, which goes on from the previous checkpoint at worst.
func insisting(ctx context.Context, s system.System, left time.Duration, store func(ctx context.Context, last bool) (NodesCost, error)) error {
	done := make(chan error, 1)
	go func() {
		_, err := store(ctx, true)
		done <- err
	}()
	for wait := max(system.TryAgain, left-machine.Reserve/2); ; {
		select {
		case err := <-done:
			return err
		case <-time.After(wait):
		}
		wait = system.TryAgain
		if err := s.Requeue(ctx, false); err == nil || errors.Is(err, system.ErrCancelled) {
			return <-done
		}
	}
}
