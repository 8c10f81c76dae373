package batch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/host"
	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
	"github.com/lampause/lampause/cmd/lam/internal/batch/rerun"
	"github.com/lampause/lampause/cmd/lam/internal/batch/system"
	"github.com/lampause/lampause/job"
)

// number returns the number of a signal, 0 for none.
func number(sig os.Signal) unix.Signal {
	switch s := sig.(type) {
	case rerun.Passed:
		return unix.Signal(s)
	case system.ForSteps:
		return unix.Signal(s)
	case unix.Signal:
		return s
	}
	return 0
}

// heard decides what a signal means. Signals from a terminal go to the program. So do signals from
// the script, and those that the program handles, unless the run is about to end.
func (c *carrier) heard(ctx context.Context, sig os.Signal) error {
	_, ofScript := sig.(rerun.Passed)
	s := number(sig)
	if s == unix.SIGCONT || s == unix.SIGTSTP { // SIGCONT also precedes every other signal of Slurm
		c.suspended.Store(s == unix.SIGTSTP && !c.Cluster)
		return c.program.Signal(s)
	}
	if s != 0 && c.Script != nil {
		return c.heardByScript(ctx, sig)
	}
	switch s {
	case 0:
		return nil
	case unix.SIGWINCH, unix.SIGINT, unix.SIGQUIT:
		return c.program.Signal(s)
	}
	if !ofScript && c.System.Warns(s) {
		return c.heardWarning(ctx)
	}
	o, err := c.System.Outlook(ctx)
	if err == nil {
		c.answers = true
		c.learn(o)
	}
	switch {
	case c.guard.Stopped(): // which looks like a cancellation
		c.outlook.Fate = system.Running
		c.ending()
	case err == nil && o.Fate == system.Cancelled:
		return system.ErrCancelled
	case c.outlook.Fate != system.Running:
		return nil // the end of the run is being handled already
	case err != nil && ends(s):
		c.ending() // without an answer it counts as the end of the run
	case ofScript || c.catches(s):
		return c.program.Signal(s)
	case ends(s): // only this program is ended, or the whole node: store it first
		c.stopped, c.due = s, true
	}
	return nil // a warning; there is time left
}

// ends reports whether s asks all processes of a machine or a session to end.
func ends(s unix.Signal) bool { return s == unix.SIGTERM || s == unix.SIGHUP }

// ending notes that the run is about to be ended.
func (c *carrier) ending() {
	c.due = true
	if c.outlook.Fate == system.Running {
		c.learn(system.Outlook{Fate: system.Ending, Left: c.outlook.Grace, Grace: c.outlook.Grace})
	}
}

// catches reports whether the program handles s; not when it has ended.
func (c *carrier) catches(s unix.Signal) bool {
	does, err := c.program.Catches(s)
	return err == nil && does
}

// cancelled ends the program as the batch system does, and removes what is stored. It does not wait for a
// program that its last checkpoint has killed: that exit is reported only after Close.
func (c *carrier) cancelled(ctx context.Context, end <-chan ended, killed bool) (_ unix.WaitStatus, err error) {
	e := ended{status: unix.WaitStatus(unix.SIGTERM)}
	if !killed {
		err = c.terminate()
		e = <-end // soon: the batch system kills what ignores SIGTERM
	}
	return e.status, errors.Join(err, e.err, c.program.Close(), c.streams.Drain(), c.step.Forget(ctx))
}

// over handles the end of the program, whether it ended by itself or with its run.
func (c *carrier) over(ctx context.Context, e ended) (unix.WaitStatus, error) {
	if errors.Is(e.err, ErrLost) {
		c.salvage(ctx)
		if o, err := c.System.Outlook(ctx); err == nil && o.Fate == system.Running {
			if err := c.step.CountEarlyEnd(); err != nil {
				c.streams.Drop()
				return 0, err
			}
			c.retries = c.Script != nil
		}
		c.outlook.Fate = system.Ending
		return c.leave(ctx)
	}
	if errors.Is(e.err, job.ErrConflict) && c.step.Ledger.Job.ID != "" { // a recovery was refused, and the cluster ends with us
		c.salvage(ctx)
		c.Say("the cluster ends now: in place of `lam restart`, submit the script again" + c.step.Ledger.Job.ResumeHint())
	}
	if e.err != nil {
		c.streams.Drop()
		return 0, e.err
	}
	late := c.outlook.Fate == system.Ending || c.outlook.Fate == system.Returning
	c.outlook.Fate = c.fate(ctx, e.status)
	if c.Script != nil {
		late = c.outlook.Fate != system.Running
		c.outlook.Fate = c.scriptFate(e.status)
	}
	switch c.outlook.Fate {
	case system.Ending, system.Returning: // killed with its run
		return c.leave(ctx)
	case system.Cancelled:
		return e.status, errors.Join(c.program.Close(), c.streams.Drain(), c.step.Forget(ctx))
	}
	c.keepReads(ctx)
	if err := errors.Join(c.program.Close(), c.streams.Drain()); err != nil { // nobody writes any more
		return 0, err
	}
	if c.unproven {
		c.tell("--preflight: the program ended before a checkpoint could be tried")
	}
	e.status = c.verdict(e.status)
	m := ledger.Mark{Ran: c.ran(), Node: host.Name(), Last: true}
	var err error
	if c.step.Ledger.Job.ID != "" { // else no later run asks for the output
		if err = c.streams.Ended(&m); err == nil {
			err = c.streams.Keep(ctx, &m)
		}
	}
	if err == nil {
		err = c.step.Ended(ctx, uint32(e.status), m)
	}
	if err != nil {
		c.Say("that the program has ended is not noted, and another run of the job would go on before its end: " + err.Error())
	}
	if err := c.exit(ctx); err != nil {
		return 0, err
	}
	if c.asksForRerun(e.status) {
		return e.status, c.step.Forget(ctx)
	}
	if late && c.step.Ledger.Job.ID != "" { // no time is left for the rest of the script
		return c.again(ctx)
	}
	return e.status, nil
}

// together is how far apart the program and lam may be notified of the end of the run.
const together = 2 * time.Second

// fate returns what became of the run when the program ended. The end of a run may
// signal all of its processes; a program that ended because of that goes on in the
// next run.
func (c *carrier) fate(ctx context.Context, status unix.WaitStatus) system.Fate {
	killed := status.Signaled() || status.ExitStatus() > 128
	if c.outlook.Fate != system.Running {
		if c.deaf && !killed && c.outlook.Fate != system.Cancelled {
			return system.Running // it came to its end just in time
		}
		return c.outlook.Fate
	}
	o, err := c.System.Outlook(ctx)
	for begin := time.Now(); err != nil && c.answers && len(c.Signals) == 0 && time.Since(begin) < system.Patience; {
		time.Sleep(system.TryAgain)
		o, err = c.System.Outlook(ctx)
	}
	if err == nil && o.Fate != system.Running {
		return o.Fate
	}
	if status.Signal() == unix.SIGKILL { // not by us: for lack of memory, for example
		c.stopped = unix.SIGKILL
	}
	if killed && c.stopped != 0 {
		return system.Ending
	}
	if err != nil && c.answers && status != 0 {
		return system.Ending // the cause is not known: it goes on from its image, if there is one
	}
	wait := time.Duration(0)
	if killed || err != nil {
		wait = together
	}
	for deadline := time.Now().Add(wait); ; {
		select {
		case s := <-c.Signals:
			if no, ok := s.(unix.Signal); ok && c.System.Warns(no) {
				return system.Ending
			} else if ok && ends(no) {
				c.stopped = no
				return system.Ending
			}
		case <-time.After(time.Until(deadline)):
			if len(c.Signals) == 0 {
				return system.Running
			}
		}
	}
}

// errEarly says that there is nothing to go on from, and that another run would end as this one.
var errEarly = errors.New("the run ended before the first checkpoint of the program")

// leave ends this run of the program and has the job run again, unless the next run would start from scratch:
// that run would end as this one did.
func (c *carrier) leave(ctx context.Context) (unix.WaitStatus, error) {
	c.streams.Drop()
	if !c.Cluster { // it records the state of its files, for which no time is left after the requeue
		_ = c.program.Close() // attend reports the error
	}
	newest, err := c.step.Newest()
	if err = errors.Join(err, c.exit(ctx)); err != nil {
		return 0, err
	}
	if len(newest) == 0 || c.step.Record.Marks[newest[0]].Temp { // else it can continue only on this node, with these files
		if err := c.step.Record.RemoveTemp(); err != nil {
			c.Say("temporary files stay: " + err.Error())
		}
	}
	if c.stopped != 0 {
		if o, err := c.System.Outlook(ctx); err == nil && o.Fate == system.Running {
			if len(newest) > 0 {
				c.Say(fmt.Sprintf("ended by %v, and stored in %s: another run of the job goes on from there%s", c.stopped, c.step.Dir, c.step.Ledger.Job.ResumeHint()))
			}
			c.step.Record.Returned = true
			return unix.WaitStatus(c.stopped), c.step.Save()
		}
	}
	if c.outlook.Fate != system.Returning && c.stuck() {
		return unix.WaitStatus(unix.SIGTERM), nil
	}
	if worth, err := c.worth(); !worth && !c.retries && c.outlook.Fate != system.Returning {
		return 0, errors.Join(errEarly, err)
	}
	return c.again(ctx)
}

// again has the job run again.
func (c *carrier) again(ctx context.Context) (unix.WaitStatus, error) {
	if c.step.Record.Status == nil {
		c.guard.PrepareNextRun(ctx)
	}
	if err := c.awaitOthers(ctx); err != nil {
		c.Say("programs beside this one: " + err.Error())
	}
	c.packSandbox()
	for pause := system.TryAgain; !c.requeued; pause = min(2*pause, time.Minute) { // until the run is ended
		if err := c.requeue(ctx); errors.Is(err, system.ErrCancelled) {
			return unix.WaitStatus(unix.SIGTERM), c.step.Forget(ctx)
		}
		if !c.requeued {
			time.Sleep(pause)
		}
	}
	if c.advice != "" {
		c.tell("%s", c.advice)
	}
	return 0, system.ErrSaved
}

// worth reports whether another run would get further than this one.
func (c *carrier) worth() (bool, error) {
	if newest, err := c.step.Newest(); err != nil || len(newest) > 0 || c.step.Record.Late != nil {
		return err == nil, err
	}
	return c.step.Progress()
}

// stuck reports, and says once, that checkpoints fail and that several runs have got no further than the same one.
func (c *carrier) stuck() bool {
	runs := c.step.Record.Runs
	if c.fails == 0 || c.saves > 0 || len(runs) < ledger.MostEarlyEnds {
		return false
	}
	from := runs[len(runs)-1].From
	if from == 0 || runs[len(runs)-ledger.MostEarlyEnds].From != from {
		return false
	}
	text := fmt.Sprintf("the job is not requeued again: %d runs got no further than checkpoint %d%s", ledger.MostEarlyEnds, from, c.step.Ledger.Job.ResumeHint())
	if c.refusal != text {
		c.refusal = text
		c.Say(text)
	}
	return true
}

// insist asks for the next run although the last checkpoint is not done: at worst the
// next run goes on from the previous checkpoint.
func (c *carrier) insist(ctx context.Context) {
	if c.stuck() || c.rules.Apply() { // see outOfTime
		return
	}
	if worth, err := c.worth(); err == nil && worth && !c.requeued {
		_ = c.requeue(ctx) //nolint:errcheck // a cancelled job also gets a signal
	}
}

// requeue asks for another run of the job.
//
// Expected errors: errCancelled.
func (c *carrier) requeue(ctx context.Context) error {
	if c.step.Ledger.Stopped() { // another run would end alike
		c.requeued = true
		return nil
	}
	err := c.System.Requeue(ctx, false)
	if errors.Is(err, system.ErrCancelled) {
		return err
	}
	if errors.Is(err, system.ErrNoJob) || errors.Is(err, system.ErrNoRequeue) {
		c.advice, err = err.Error(), nil
	} else if errors.Is(err, system.ErrResubmit) {
		c.advice, err = err.Error()+c.step.Ledger.Job.ResumeHint(), nil
	}
	c.requeued = err == nil
	if err != nil && err.Error() != c.refusal {
		c.refusal = err.Error()
		c.Say(fmt.Sprintf("the program is stored in %s, and the job is not run again: %v%s", c.step.Dir, err, c.step.Ledger.Job.ResumeHint()))
	}
	return nil
}

// awaitOthers gives programs that run beside this one their time for a last
// checkpoint: the request for another run ends all of them.
func (c *carrier) awaitOthers(ctx context.Context) error {
	for {
		others, err := c.step.Saved(ctx)
		if err != nil || len(others) == 0 || c.left() < c.requeueTime() {
			return err
		}
		time.Sleep(time.Second)
	}
}
