package carry

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/rerun"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/workspace"
	"github.com/lampause/lampause/image"
)

// Run runs the program of one call of lam in a batch script, from its image if it
// has one, until it ends or the run does.
//
// Expected errors: ErrSaved; StopError; those of the engine and of the file system.
func Run(ctx context.Context, cfg Config) (unix.WaitStatus, error) {
	ctx = context.WithoutCancel(ctx) // Run handles signals itself
	c := &carrier{Config: cfg}
	c.countMessages()
	c.space = c.workspace()
	if err := c.adoptRules(); err != nil {
		return 0, err
	}
	if c.Script != nil || c.rules.Apply() {
		unwatch, err := c.watched.start(ctx, c.System, c.rules)
		if err != nil {
			return 0, err
		}
		defer unwatch()
	}
	defer c.holdTraps()()
	defer c.room.stop()
	defer c.streams.Close()
	status, err := c.carry(ctx)
	c.recordError(err)
	if err = c.conclude(ctx, status, err); c.step != nil {
		if err == nil {
			c.forgetScript(ctx)
			err = c.closeSandbox()
		}
		err = errors.Join(err, c.step.Close())
	}
	if c.Observe != nil {
		c.Observe(c.step, &End{status, err, c.cancelled})
	}
	return status, err
}

func (c *carrier) carry(ctx context.Context) (unix.WaitStatus, error) {
	told, err := c.interruptible(ctx, (&starter{carrier: c}).ready)
	if err = c.refuseOnFullDisk(ctx, c.step, err); c.step == nil {
		return c.unready(ctx, told, err)
	}
	if err != nil && !c.guard.InJob() { // a guard restores its files first
		if failed := c.restoreOutput(ctx); failed != nil {
			err = errors.Join(err, failed)
		}
	}
	if err != nil && told != nil {
		if o, oerr := c.System.Outlook(ctx); oerr == nil && o.Fate == system.Cancelled {
			if c.cancelled = true; (keeper{c}).keepsCancelled() {
				return unix.WaitStatus(number(told)), keeper{c}.keepCancelled(unix.WaitStatus(number(told)))
			}
			return unix.WaitStatus(number(told)), c.step.Forget(ctx)
		}
		err = errors.Join(c.exit(ctx), c.step.Close()) // Rescue looks for steps that nobody runs
		return c.unready(ctx, told, err)
	}
	if err != nil {
		return 0, err
	}
	if c.step.Record.Status != nil {
		return c.repeat(ctx)
	}
	c.follower = follower{needed: c.rules.StopsGroup, say: c.Say}
	c.follower.set(ctx, true) // before the first questions to the batch system, which may take long
	if c.Observe != nil {
		c.Observe(c.step, nil)
	}
	c.backup.Refresh()
	return c.drive(ctx, told)
}

// carrier is a call of lam. It holds what outlasts the phases of the call: a starter claims the step and
// starts the program, or has a resumer restart it; then a driver takes over.
type carrier struct {
	Config
	rules   system.Rules
	step    *ledger.Step
	streams streams.Streams
	space   *workspace.Space
	guard   *rerun.Guard // nil for a whole script
	series  *series      // nil in a job, and for a call with a name
	watched scriptSignals
	resumes atomic.Bool // as machine.State.Resumes

	program       Program
	images        *image.JobDir
	covers        []Mount
	room          roomWatch
	follower      follower
	start         time.Time     // of the program in this run
	earlier       time.Duration // how long it ran in earlier runs
	said          atomic.Int64  // bytes of messages since start
	printedBefore string        // Mark.Printed of the checkpoint that it has resumed from
	backup        *ledger.Backup
	cancelled     bool // as in End
}

// run returns the record of the newest run.
func (c *carrier) run() *ledger.Run { return &c.step.Record.Runs[len(c.step.Record.Runs)-1] }

// account brings that record up to date, after the program has lost so much run time to lam.
func (c *carrier) account(cost time.Duration) {
	r := c.run()
	r.Took, r.Cost = time.Since(r.Began), r.Cost+cost
}

// recordError keeps for lam job why a stored job gets no further run.
func (c *carrier) recordError(err error) {
	if err != nil && !errors.Is(err, system.ErrSaved) && c.step != nil {
		c.step.NoteNotRequeued(err.Error())
	}
}

// tell prints a progress message.
func (c *carrier) tell(format string, args ...any) {
	if !c.Quiet {
		c.Say(fmt.Sprintf(format, args...))
	}
}

// repeat replays the output of a program that ended in an earlier run, and returns its status.
func (c *carrier) repeat(ctx context.Context) (unix.WaitStatus, error) {
	end, status := c.step.Record.End, unix.WaitStatus(*c.step.Record.Status)
	if err := c.space.CheckResults(); err != nil {
		return status, err
	}
	if err := c.openStreams(ctx, &end, false); err != nil {
		return status, err
	}
	err := errors.Join(c.streams.Started(), c.streams.Drain())
	if notes := c.streams.CheckReplays(); len(notes) > 0 {
		c.report(notes)
		_ = c.step.Save() // as in openStreams
	}
	if status == 0 { // restoring its output may have added a finding
		status = c.verdict(status)
	}
	return status, err
}

func (c *carrier) around(ctx context.Context) Around {
	stdio, inherited := c.streams.ForProgram()
	return Around{
		Stdio: stdio, Inherited: inherited, Relays: c.streams.Relays(), Covers: c.covers, Script: c.Script != nil,
		Files: c.step.Record.Files, Temp: c.step.Record.Temp, Scratch: c.step.Record.Scratch.Scope, Step: c.step.Dir, Ledger: c.step.Ledger.Dir, OnConflict: c.OnConflict,
		Policy: c.step.Record.FilePolicy(), Dirs: c.step.Record.Directories(), Polled: system.PolledLimit(ctx, c.System, c.Say),
	}
}

// ran is for how long the program has run, in all runs.
func (c *carrier) ran() time.Duration { return c.earlier + time.Since(c.start) }
