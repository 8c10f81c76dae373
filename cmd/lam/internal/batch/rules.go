package batch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// This file has what a carrier does because of Rules.

func (r Rules) apply() bool { return r.Leader != 0 }

// adoptRules adapts the configuration to the batch system.
func (c *carrier) adoptRules() error {
	if c.rules = RulesOf(c.System); !c.rules.apply() {
		return nil
	}
	if p, ok := c.System.(*pbs); ok {
		p.dir, p.tell = c.Dir, c.tell
	}
	if c.rules.nodes > 1 {
		c.Say(fmt.Sprintf("this job has %d nodes, but only processes on %s are protected: mpiexec does not use the other nodes, "+
			"and what ssh, qrsh or pbsdsh start there is not checkpointed. Request one node", c.rules.nodes, nodeName()))
	}
	// Jobs start in the home directory, and scripts change to the submit directory themselves.
	home, submitted := homeDir(), resolved(c.System.Home())
	if resolved(c.Program.Dir) == home && c.System.Home() != "" && !job.Within(submitted, []string{home}) {
		c.Scope.Dirs = append(slices.Clip(c.Scope.Dirs), submitted)
	}
	return c.openSandbox()
}

// schedule is p.next under the rules.
func (c *carrier) schedule(p pace) (wait time.Duration, last bool) {
	wait, last = p.next()
	switch {
	case !c.rules.apply() || c.outlook.Fate != Running:
	case last && c.Margin == 0: // limits may be shorter than the margin: leave half of the run for computing
		return max(wait, (p.left-time.Since(c.start))/2), true
	case c.rules.sandbox != nil && !last && !p.preflight: // only a checkpoint that ends the run leaves the machine
		if !p.asked {
			wait = max(wait, min(p.interval-time.Since(c.start), p.left-p.margin()))
		}
		return wait, true
	}
	return wait, last
}

// outOfTime reports whether the last checkpoint has to be given up for an earlier one of this run. A job that
// is killed at its limit cannot ask for another run.
func (c *carrier) outOfTime(now *saving) bool {
	stuck := now.done != nil || c.fails > 0
	return stuck && c.rules.apply() && c.rules.sandbox == nil && c.saves > 0 && c.outlook.Fate == Running && c.left() <= c.requeueTime()
}

// heardWarning handles a signal that announces the end of the run.
//
// Expected errors: errCancelled, errTerminated.
func (c *carrier) heardWarning(ctx context.Context) error {
	if c.rules.apply() {
		c.ask(ctx)
	}
	c.ending()
	switch {
	case c.outlook.Fate == Cancelled:
		return errCancelled
	case c.watched.canary.dead():
		return errTerminated
	}
	return nil
}

// endsRun reports whether the canary is to die of s, as it does of SIGTERM.
func (c *carrier) endsRun(s unix.Signal) bool { return c.rules.apply() && c.System.Warns(s) }

// asksForRerun reports whether the program has ended with a status that has the job start again. The next run
// must then not repeat that status.
func (c *carrier) asksForRerun(status unix.WaitStatus) bool {
	return slices.Contains(c.rules.rerunCodes, status.ExitStatus())
}
