package carry

import (
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// Limits bound a job. They count from its first run, or from the last time that it reached them or failed.
type Limits struct {
	Time time.Duration // of all runs together; 0 for no limit
	Runs int           // likewise
	Keep time.Duration // how long the last checkpoint of a failed job stays
}

// left returns the time that remains after some runs, and whether no further run may begin.
func (l Limits) left(runs []ledger.Run) (_ time.Duration, lastRun bool) {
	used, count := time.Duration(0), 0
	for _, r := range runs {
		if used, count = used+r.Took, count+1; r.AtLimit || r.Failed {
			used, count = 0, 0
		}
	}
	lastRun = l.Runs > 0 && count >= l.Runs
	if l.Time == 0 {
		return system.Unlimited, lastRun
	}
	return l.Time - used, lastRun
}

// storedError ends a job that gets no further run, although it could be resumed.
type storedError struct{ error }

// ExitCode returns job.ExitCheckpoint.
func (storedError) ExitCode() int { return job.ExitCheckpoint }

// checkLimits refuses a run beyond the limits, as the batch system may begin one by itself.
func (c *starter) checkLimits() error {
	if left, last := c.Limits.left(c.step.Record.Runs); (left > 0 && !last) || c.step.Record.Late != nil {
		return nil
	}
	return c.endAtLimit()
}

func (c *carrier) endAtLimit() error {
	option := fmt.Sprint("--lam-max-time=", c.Limits.Time)
	if _, last := c.Limits.left(c.step.Record.Runs); last {
		option = fmt.Sprint("--lam-max-runs=", c.Limits.Runs)
	}
	c.run().AtLimit = true
	if mark, err := c.step.NewestMark(); mark == nil {
		return errors.Join(storedError{fmt.Errorf("the job has reached %s and ends without a checkpoint", option)}, err)
	}
	return storedError{fmt.Errorf("the job has reached %s: it is stored, and ends%s", option, c.resumeHint())}
}

// idleShare is the part of one processor below which a silent program counts as idle.
const idleShare = 0.03

// idleMin is the shortest run that can count as idle: a program may well wait for a moment.
const idleMin = 3 * time.Second

// noteIdleRun points out a run in which the program did nothing, after its last checkpoint.
func (d *driver) noteIdleRun(e job.Epoch) {
	ran := d.step.Record.Marks[e].Ran - d.earlier
	used, known := usage(d.images, e)
	if known && ran >= idleMin && used.Written == 0 && used.CPU.Seconds() < idleShare*ran.Seconds() && !d.printed(e) {
		d.run().Idle = true
		d.Say(fmt.Sprintf("the job did nothing in this run: it wrote nothing, and used %s of processor time in %s. If it hangs, cancel it; --lam-max-time sets a limit", usertext.Span(used.CPU), usertext.Span(ran)))
	}
}

// usage returns what the processes of an epoch had used since they were started or restored.
func usage(images *image.JobDir, e job.Epoch) (sum image.Usage, known bool) {
	commit, err := images.Committed(e)
	if err != nil {
		return sum, false
	}
	for pod := range commit.Pods {
		img, err := images.Summary(e, pod)
		if err != nil {
			return sum, false
		}
		u := img.Manifest().Clock.Usage
		sum.CPU, sum.Written = sum.CPU+u.CPU, sum.Written+u.Written
		_ = img.Close() // only read
	}
	return sum, true
}
