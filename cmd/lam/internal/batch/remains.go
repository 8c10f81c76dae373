package batch

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/wait"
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
func (c *carrier) salvage(ctx context.Context) {
	if p, ok := c.program.(Remains); ok {
		limit := c.left()
		if limit != Unlimited {
			limit -= reserve / 2 // for the request of another run
		}
		ctx, cancel := wait.WithTimeout(ctx, limit)
		defer cancel()
		if err := c.step.adopt(ctx, p.Remains); err != nil && !errors.Is(err, errNotBefore) { // it then starts from scratch
			c.Say("the checkpoints on the nodes are lost with them: " + err.Error())
		}
	}
	if err := c.program.Close(); err != nil {
		c.Say(err.Error())
	}
}

// errNotBefore says why nothing of a program can be stored once its outputs are out of reach.
var errNotBefore = errors.New("there was no checkpoint of the program before, so that nobody knows where its output stood")

// adopt stores a checkpoint with the output marks of the previous checkpoint.
//
// Expected errors: errNotBefore; those of store and of the file system. What was stored stays.
func (s *Step) adopt(ctx context.Context, store func(context.Context, *image.JobDir, string) (Saved, error)) error {
	before, err := s.Newest()
	if err == nil && len(before) == 0 {
		err = errNotBefore
	}
	if err == nil {
		err = s.Keep(kept) // a cluster leaves only the previous checkpoint, usable or not
	}
	if err != nil {
		return err
	}
	images, err := s.Images()
	if err != nil {
		return err
	}
	m := s.Record.Marks[before[0]]
	got, err := store(ctx, images, m.Printed)
	if err = errors.Join(err, images.Close()); err != nil || got.Epoch <= before[0] {
		return err
	}
	m.Bytes, m.Last = got.Bytes, false
	s.Record.Marks[got.Epoch], s.Record.Rescued = m, 0
	return errors.Join(s.Save(), s.Keep(kept))
}

// Adopt stores the newest checkpoint of a program for its step, in a directory that Around.Step
// named, when the process that carried it is lost. store is that of Remains.
//
// Expected errors: those of store and of the file system; one when nothing was stored before.
func Adopt(ctx context.Context, step string, store func(ctx context.Context, images *image.JobDir, printed string) (Saved, error)) error {
	s := &Step{Dir: step, Name: filepath.Base(step)}
	if err := readJSON(s.recordFile(), &s.Record); err != nil {
		return err
	}
	return s.adopt(ctx, store)
}

// AttendAlone calls store periodically to checkpoint a program whose script is lost. Before the run
// ends, or when told announces its end, a last checkpoint ends the program. A checkpoint under way
// outlasts ctx.
//
// Expected errors: ctx's; if the run is told to end, the reason why there is no last checkpoint: the
// program goes on.
func AttendAlone(ctx context.Context, s System, told <-chan struct{}, say func(string), store func(ctx context.Context, last bool) error) error {
	p := pace{interval: askEvery, left: Unlimited}
	said := ""
	for ending, failed := false, false; ; {
		begun := time.Now()
		o, err := s.Outlook(ctx)
		if err == nil {
			p.left = o.Left
		}
		pause, last := p.next()
		switch {
		case err == nil && o.Fate == Cancelled:
			return errCancelled
		case ending || err == nil && o.Fate != Running:
			pause, last, ending = 0, true, true
		case failed:
			pause = max(pause, tryAgain)
		}
		select {
		case <-told:
			told, ending = nil, true
			continue
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(min(pause, askEvery)):
		}
		p.since += time.Since(begun)
		p.passed(time.Since(begun))
		if pause > askEvery || last && pause > reserve {
			continue // the limit may have been moved, as by a suspension
		}
		took := wait.Stopwatch()
		if last {
			left := p.left
			if ending {
				left = min(left, o.Grace)
			}
			err = insisting(context.WithoutCancel(ctx), s, left, store)
		} else {
			err = store(context.WithoutCancel(ctx), false)
		}
		if p.since = took(); err == nil && last || ending {
			return err
		}
		if failed = err != nil; failed && numbers.ReplaceAllString(err.Error(), "") != said {
			said = numbers.ReplaceAllString(err.Error(), "")
			say("not checkpointed: " + err.Error())
		}
		p.took = max(p.since, time.Second)
		p.passed(p.since)
	}
}

// insisting stores the last checkpoint of a run. If that takes longer than the run has left,
// it asks for the next run meanwhile, which goes on from the previous checkpoint at worst.
func insisting(ctx context.Context, s System, left time.Duration, store func(ctx context.Context, last bool) error) error {
	done := make(chan error, 1)
	go func() { done <- store(ctx, true) }()
	for wait := max(tryAgain, left-reserve/2); ; {
		select {
		case err := <-done:
			return err
		case <-time.After(wait):
		}
		wait = tryAgain
		if err := s.Requeue(ctx, false); err == nil || errors.Is(err, errCancelled) {
			return <-done
		}
	}
}
