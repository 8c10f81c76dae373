package batch

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/host"
	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
	"github.com/lampause/lampause/cmd/lam/internal/batch/system"
	"github.com/lampause/lampause/internal/engine/undo"
	"github.com/lampause/lampause/internal/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

const (
	// askEvery is how often the batch system is asked whether the time limit of the
	// run has changed. Each query puts load on a system that all users share.
	askEvery = 10 * time.Minute
)

// ended is the result of a program.
type ended struct {
	status unix.WaitStatus
	err    error
}

// saved is the result of a checkpoint.
type saved struct {
	Saved
	last   bool
	wanted bool // by the program
	extra  bool // outside of the schedule
	err    error
}

// saving is a checkpoint under way.
type saving struct {
	done   chan saved // nil for none
	last   bool
	cancel context.CancelFunc
}

// end cancels the checkpoint and returns when its goroutine has ended. A last checkpoint may have completed
// first, and killed the program.
func (s *saving) end() (killed bool) {
	if s.done == nil {
		return false
	}
	s.cancel()
	r := <-s.done
	s.done = nil
	return r.last && r.err == nil
}

// attend checkpoints the program and handles signals until the program or its run
// ends.
func (c *carrier) attend(ctx context.Context) (status unix.WaitStatus, err error) {
	wctx, forget := context.WithCancel(ctx)
	end := make(chan ended, 1)
	go func() {
		status, err := c.program.Wait(wctx)
		end <- ended{status, err}
	}()
	var now saving
	defer func() { err = errors.Join(err, c.program.Close(), c.images.Close()) }()
	defer forget()
	defer now.end()
	defer c.room.stop()
	defer c.follow(ctx, false)
	if err := c.System.Prepare(ctx); err != nil {
		c.Say("the job may not be run again when its time is over: " + err.Error())
	}
	c.ask(ctx)
	for err = c.heard(ctx, c.early); ; {
		if errors.Is(err, system.ErrCancelled) {
			c.room.stop()
			return c.cancelled(ctx, end, now.end())
		}
		if errors.Is(err, errTerminated) {
			if now.done != nil && now.last { // it counts if it froze the script before the signal
				c.judge(<-now.done)
				now.done = nil
			}
			now.end()
			return c.leave(ctx)
		}
		if err != nil {
			return 0, err
		}
		c.follow(ctx, now.done == nil)
		timer := time.NewTimer(c.wait(&now))
		select {
		case e := <-end:
			if now.done != nil && now.last { // the last checkpoint ends the program itself
				r := <-now.done
				if now.done = nil; c.judge(r) {
					return c.leave(ctx)
				}
			}
			now.end()
			c.room.stop()
			if p, ok := c.program.(Scratcher); ok {
				c.space.RecordResults(ctx, p.CreatedScratch)
			}
			return c.over(ctx, e)
		case s := <-c.Signals:
			release := c.streams.HoldEnds()
			err = c.heard(ctx, s)
			release()
		case s := <-c.watched.queue:
			err = c.heard(ctx, s)
		case <-c.watched.boundaries:
			c.saveAtBoundary(ctx, &now)
		case <-c.program.Asks():
			c.wanted = true
		case <-timer.C:
			if c.outOfTime(&now) {
				now.end()
				return c.leave(ctx)
			}
			c.act(ctx, &now)
		case r := <-now.done:
			if now.done = nil; errors.As(r.err, &PreflightError{}) && len(end) == 0 {
				return 0, c.failPreflight(ctx, r.err)
			}
			if c.judge(r) && r.last {
				return c.leave(ctx)
			}
		}
		timer.Stop()
	}
}

// wait returns the time until act has something to do.
func (c *carrier) wait(now *saving) time.Duration {
	if now.done == nil {
		wait, _ := c.next()
		return min(wait, c.untilMeasuring())
	}
	if left := c.left(); (now.last || c.outlook.Fate == system.Ending || c.rules.Apply()) && !c.requeued && left != system.Unlimited {
		return max(system.TryAgain, left-c.requeueTime())
	}
	return system.Unlimited
}

// act begins the checkpoint that is due, unless the batch system has to be asked
// first whether the time limit was moved. When the last checkpoint takes too long, it
// requests the next run.
func (c *carrier) act(ctx context.Context, now *saving) {
	if now.done != nil {
		c.insist(ctx)
		return
	}
	wait, last := c.next()
	if wait > 0 && c.untilMeasuring() == 0 {
		c.measure(ctx)
		return
	}
	if c.outdated(last) {
		c.ask(ctx)
		return
	}
	if last && c.outlook.Fate == system.Ending && c.left() < c.requeueTime() {
		c.insist(ctx) // the run may be killed before the checkpoint is done
	}
	wanted := c.wanted
	c.began, c.wanted = time.Now(), false
	c.beginSave(ctx, now, saved{last: last, wanted: wanted})
}

// beginSave starts a checkpoint of the given kind.
func (c *carrier) beginSave(ctx context.Context, now *saving, kind saved) {
	c.follow(ctx, false)
	sctx, cancel := context.WithCancel(ctx)
	*now = saving{make(chan saved, 1), kind.last, cancel}
	done, copyTime := now.done, c.copyTime()
	go func() {
		defer cancel()
		r := c.save(sctx, kind.last)
		r.wanted, r.extra = kind.wanted, kind.extra
		if r.err == nil && !kind.last {
			c.guard.Observe(sctx, copyTime)
		}
		done <- r
	}()
}

// outdated reports whether the batch system is to be asked again before a
// checkpoint: the limit of the run may have been moved.
func (c *carrier) outdated(last bool) bool {
	fresh := askEvery
	if last {
		fresh = reserve / 2
	}
	return c.outlook.Fate == system.Running && time.Since(c.asked) > fresh
}

// ask asks the batch system for the outlook; without an answer the old one holds.
func (c *carrier) ask(ctx context.Context) {
	took := wait.Stopwatch()
	o, err := c.System.Outlook(ctx)
	c.latency = max(c.latency, min(took(), system.AskLimit))
	switch {
	case err == nil:
		c.answers = true
		c.learn(o)
		return
	case c.asked.IsZero():
		c.outlook.Left = system.Unlimited
		c.Say(fmt.Sprintf("the batch system does not say how long the job may run; until it does, the program is checkpointed every %v only: %v", c.Interval, err))
	default:
		c.outlook.Left = c.left()
	}
	c.asked = time.Now()
}

// learn records the batch system's answer. A run that is known to end is never
// Running again.
func (c *carrier) learn(o system.Outlook) {
	if o.Fate == system.Running && c.outlook.Fate != system.Running {
		return
	}
	if o.Fate != system.Running && c.outlook.Fate == system.Running {
		does, err := c.program.Catches(unix.SIGTERM)
		c.deaf = err == nil && !does
	}
	c.outlook, c.asked = o, time.Now()
	c.resumes.Store(o.Fate == system.Ending || o.Fate == system.Returning)
}

// left is the time until the run ends, as far as it is known.
func (c *carrier) left() time.Duration {
	if c.outlook.Left == system.Unlimited {
		return system.Unlimited
	}
	return max(0, c.outlook.Left-time.Since(c.asked))
}

// requeueTime is how long before the end of the run the next one has to be requested.
func (c *carrier) requeueTime() time.Duration { return reserve/2 + requeueCalls*c.latency }

// next says when the next checkpoint begins, and whether it is the last.
func (c *carrier) next() (wait time.Duration, last bool) {
	p := pace{
		interval: c.Interval, before: c.Margin, left: c.left(), since: time.Since(c.began), took: c.took,
		asked: c.wanted, fails: c.fails, latency: c.latency, preflight: c.unproven, extra: c.extraTime(),
	}
	if c.due {
		return p.again(), true
	}
	return c.schedule(p)
}

// errSuspended refuses a checkpoint between SIGTSTP and SIGCONT: nothing would continue the restored program.
var errSuspended = errors.New("the job is being suspended")

// save takes a checkpoint.
func (c *carrier) save(ctx context.Context, last bool) saved {
	var m ledger.Mark
	if last {
		defer c.streams.HoldEnds()()
	}
	_, relayed := c.program.(Remains) // on several nodes: mpirun has to finish its write, whatever the reader does
	c.streams.SetEager(relayed)
	defer c.streams.SetEager(false)
	took := wait.Stopwatch()
	s, err := c.program.Checkpoint(ctx, c.images, last, Hooks{
		Standing: func(printed string) (err error) {
			if !last && c.suspended.Load() {
				return errSuspended
			}
			c.streams.SetEager(false)
			if c.watched.canary.dead() {
				return errTerminated
			}
			if m, err = c.streams.Mark(); err != nil {
				return err
			}
			m.Ran, m.Node, m.Last, m.Printed = c.ran(), host.Name(), last, printed
			m.Temp = true
			return nil
		},
		Outside:       func(files []undo.OutsideFile) { m.Outside = files },
		Repeats:       func() { m.Repeats = true },
		RepeatsStderr: func() { m.RepeatsStderr = true },
		Written: func(e job.Epoch, bytes int64) error {
			m.Bytes, m.InputFile = bytes, c.streams.IdentifyInput(ctx)
			c.keepReads(ctx)
			if err := c.streams.Keep(ctx, &m); err != nil {
				return err
			}
			if err := c.streams.CheckInherited(ctx, &m); err != nil {
				return err
			}
			if c.step.Record.Marks == nil {
				c.step.Record.Marks = map[job.Epoch]ledger.Mark{}
			}
			c.step.Record.Marks[e], c.step.Record.Rescued = m, 0
			return c.step.Save()
		},
	})
	// A suspension must not widen the interval and the margin; 0 would mean that nothing was measured.
	s.Took = min(s.Took, max(took(), time.Millisecond))
	return saved{Saved: s, last: last, err: err}
}

var numbers = regexp.MustCompile(`[0-9]+(\.[0-9])?([kMGT]?B)?`)

// judge records the result of a checkpoint and reports whether it succeeded.
func (c *carrier) judge(r saved) bool {
	if r.err != nil {
		why := numbers.ReplaceAllString(r.err.Error(), "")
		c.wanted = c.wanted || r.wanted
		if c.Cluster && host.IsFull(r.err) {
			c.room.afterRefusal(c.images, c.step)
		}
		known := why == c.told || c.full && host.IsFull(r.err)
		if c.fails++; !known && !errors.Is(r.err, errSuspended) && !errors.Is(r.err, unix.ESRCH) { // ESRCH: the program has ended, as Wait will report
			c.told, c.full = why, c.full || host.IsFull(r.err)
			c.Say("not checkpointed: " + r.err.Error())
		}
		return false
	}
	if !r.extra {
		c.fails, c.told, c.full, c.took = 0, "", false, r.Took
	}
	c.exact = r.last
	c.backlog.saved(r.Saved)
	if c.unproven = false; r.Rebuilt {
		c.tell("--preflight: checkpoint %d was taken and rebuilt", r.Epoch)
	}
	for _, n := range r.Notes {
		if !slices.Contains(c.stays, n) {
			c.stays = append(c.stays, n)
			c.Say(n)
		}
	}
	if c.saves++; !r.last {
		c.warn()
	}
	if r.last {
		c.tell("checkpoint %d after %s: %s, %s of it new, in %v",
			r.Epoch, short(c.ran()), job.SizeText(max(r.Bytes, r.New)), job.SizeText(r.New), r.Took.Round(time.Millisecond))
	}
	if r.Files.Key != "" {
		c.step.Record.Files = r.Files
	}
	c.room.stop()
	if err := errors.Join(c.step.Keep(ledger.Kept), c.step.Save(), journal.ReleaseStart(c.step.Record.Files)); err != nil {
		c.Say("old checkpoints stay: " + err.Error())
	}
	if !r.last || c.Cluster { // on one node, the last image is checked only by the next run
		c.room.start(c.images, r.Epoch, max(r.Bytes, r.New))
	}
	return true
}

// warn says what cannot be promised, after the first checkpoint that shows it.
func (c *carrier) warn() {
	if g := c.outlook.Grace; g > 0 && c.took > g && !c.slow {
		c.slow = true
		c.Say(fmt.Sprintf("a checkpoint takes %v, and whoever preempts the job gives it %v: then it goes on from the last one before, at most %v earlier",
			c.took.Round(time.Second), g, max(c.Interval, most*c.took).Round(time.Second)))
	}
}

// ran is for how long the program has run, in all runs.
func (c *carrier) ran() time.Duration { return c.earlier + time.Since(c.start) }
