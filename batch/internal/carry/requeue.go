package carry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/usertext"
)

// prepareNextRun gives programs that run beside this one their time for a last
// checkpoint: the request for another run ends all of them.
func (d *driver) prepareNextRun(ctx context.Context, within time.Duration) {
	begin := time.Now()
	if d.step.Record.Status == nil {
		d.guard.PrepareNextRun(ctx)
	}
	others, err := d.step.Saved(ctx)
	for err == nil && len(others) > 0 && time.Since(begin) <= within {
		time.Sleep(time.Second)
		others, err = d.step.Saved(ctx)
	}
	if err != nil {
		d.Say("programs beside this one: " + err.Error())
	}
	d.packSandbox()
}

// requeuer gets the job its next run from the batch system.
type requeuer struct {
	*carrier
	err       error  // of the last request
	successor string // the id of the job that was submitted instead
}

// requeue asks for another run of the job.
func (q *requeuer) requeue(ctx context.Context, orSuccessor bool) machine.RequeueResult {
	if q.step.Ledger.Stopped() { // another run would end alike
		return machine.Granted
	}
	before, err := q.err, q.System.Requeue(ctx, false)
	switch q.err = err; {
	case err == nil, errors.Is(err, system.ErrNoJob), errors.Is(err, system.ErrNoRequeue), errors.Is(err, system.ErrResubmit):
		return machine.Granted
	case errors.Is(err, system.ErrCancelled):
		return machine.JobCancelled
	}
	result := machine.Unanswered
	if errors.Is(err, system.ErrRequeueDisabled) {
		result = machine.Refused
	}
	if result == machine.Refused && q.Successor != nil {
		if !orSuccessor {
			return result
		}
		if q.successor, err = q.Successor(ctx); err == nil {
			return machine.SuccessorSubmitted
		}
		q.Successor, before = nil, nil // it may have been submitted all the same
		q.Say("cannot submit a job that continues this one: " + err.Error())
	}
	if before == nil {
		q.Say(fmt.Sprintf("the program is stored in %s, and the job is not run again: %v%s", q.step.Dir, q.err, q.resumeHint()))
	}
	return result
}

// resumeHint tells people how another job resumes this one.
func (c *carrier) resumeHint() string {
	j, number := &c.step.Ledger.Job, ""
	if run, ok := c.System.(system.Run); ok && run.ScriptPath() != "" {
		number = usertext.ShellWord(run.ID())
	} else if c.Successor != nil {
		number = j.Number
	}
	switch {
	case j.ID == "":
		return ""
	case number != "":
		return fmt.Sprintf(" (lam resume %s continues it, or a job with %s=%s in its environment)", number, system.JobVariable, j.ID)
	default:
		return j.ResumeHint()
	}
}

// mostNodes bounds how many nodes are tried for a program that fails to restart.
const mostNodes = 5

// elsewhere has the job run again on another node when the program cannot go on here, as
// processors and kernels differ. With several nodes, any of them may be the cause, whatever err says.
func (c *carrier) elsewhere(ctx context.Context, err error) error {
	r := &c.step.Record
	several := c.Cluster || r.Cluster
	if !several && !errors.Is(err, image.ErrMismatch) || ctx.Err() != nil || c.step.Ledger.Job.ID == "" || len(r.Unfit) == mostNodes {
		return err
	}
	if several { // it may be that another program has the nodes, which would end with this run
		if others, oerr := c.step.Saved(ctx); oerr != nil || len(others) > 0 {
			return errors.Join(err, oerr)
		}
	}
	r.Unfit = append(r.Unfit, host.Name())
	otherCPU := hasOtherCPU(c.step, c.images)
	if serr := errors.Join(c.restoreOutput(ctx), c.step.Save(), c.exit(ctx)); serr != nil {
		return errors.Join(err, serr)
	}
	if rerr := c.System.Requeue(ctx, !several); rerr != nil {
		return errors.Join(err, rerr)
	}
	if s, ok := c.System.(system.Shaper); ok && errors.Is(err, image.ErrMismatch) && otherCPU {
		s.RequestFeatures(ctx)
	}
	c.Say("tried again in another run: " + err.Error())
	return system.ErrSaved
}

// hasOtherCPU reports whether this node's processor is of another kind than that of the newest checkpoint.
func hasOtherCPU(step *ledger.Step, images *image.JobDir) bool {
	epochs, _ := step.Newest() // then there is none
	here, err := image.LocalHost()
	if len(epochs) == 0 || images == nil || err != nil {
		return false
	}
	img, err := images.Summary(epochs[0], 0)
	if err != nil {
		return false
	}
	defer func() { _ = img.Close() }() // read only
	return !slices.Equal(img.Manifest().Host.CPU, here.CPU)
}

// keepShape has the next runs ask for the shape in which the program started, and returns that of this run.
func (c *starter) keepShape() system.Shape {
	s, ok := c.System.(system.Shaper)
	if !ok {
		return system.Shape{}
	}
	first := s.Shape()
	if len(c.step.Record.Marks) > 0 {
		first = c.step.Record.FirstShape()
	}
	if c.isJob() && !c.Cluster { // releases up to c984175b recorded no shape
		first.Nodes = 1
	}
	s.KeepShape(first)
	return s.Shape()
}

// allowRequeue does what the batch system needs while the job runs, to run it again.
func (q *requeuer) allowRequeue(ctx context.Context) {
	if err := q.System.Prepare(ctx); err != nil && q.Successor != nil {
		q.tell("if the job cannot be requeued at its time limit, it continues as a new job: %v", err)
	} else if err != nil {
		q.step.Record.NotRequeued = err.Error()
		q.Say("the job may not be run again when its time is over: " + err.Error())
	}
	if s, ok := q.System.(interface{ OverrodeNoRequeue() bool }); ok && s.OverrodeNoRequeue() {
		q.Say("--no-requeue is overridden, as the job continues by a requeue; --lam-max-runs=1 ends it after one run")
	}
}
