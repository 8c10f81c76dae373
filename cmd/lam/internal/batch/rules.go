package batch

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/host"
	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
	"github.com/lampause/lampause/cmd/lam/internal/batch/system"
	"github.com/lampause/lampause/job"
)

// This file has what a carrier does because of Rules.

// adoptRules adapts the configuration to the batch system.
func (c *carrier) adoptRules() error {
	if c.rules = system.RulesOf(c.System); !c.rules.Apply() {
		return nil
	}
	system.ShareSuccessor(c.System, ledger.SubmitOnce(c.Dir, func(id string) { c.tell("the job continues as %s", id) }))
	if c.rules.Nodes > 1 {
		c.Say(fmt.Sprintf("this job has %d nodes, but only processes on %s are protected: mpiexec does not use the other nodes, "+
			"and what ssh, qrsh or pbsdsh start there is not checkpointed. Request one node", c.rules.Nodes, host.Name()))
	}
	// Jobs start in the home directory, and scripts change to the submit directory themselves.
	home, submitted := host.HomeDir(), host.Resolved(c.System.Home())
	if host.Resolved(c.Program.Dir) == home && c.System.Home() != "" && !job.Within(submitted, []string{home}) {
		c.Scope.Dirs = append(slices.Clip(c.Scope.Dirs), submitted)
	}
	return c.openSandbox()
}

// schedule is p.next under the rules.
func (c *carrier) schedule(p pace) (wait time.Duration, last bool) {
	wait, last = p.next()
	switch {
	case !c.rules.Apply() || c.outlook.Fate != system.Running:
	case last && c.Margin == 0: // limits may be shorter than the margin: leave half of the run for computing
		return max(wait, (p.left-time.Since(c.start))/2), true
	case c.rules.Sandbox != nil && !last && !p.preflight: // only a checkpoint that ends the run leaves the machine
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
	return stuck && c.rules.Apply() && c.rules.Sandbox == nil && c.saves > 0 && c.outlook.Fate == system.Running && c.left() <= c.requeueTime()
}

// heardWarning handles a signal that announces the end of the run.
//
// Expected errors: errCancelled, errTerminated.
func (c *carrier) heardWarning(ctx context.Context) error {
	if c.rules.Apply() {
		c.ask(ctx)
	}
	c.ending()
	switch {
	case c.outlook.Fate == system.Cancelled:
		return system.ErrCancelled
	case c.watched.canary.dead():
		return errTerminated
	}
	return nil
}

// endsRun reports whether the canary is to die of s, as it does of SIGTERM.
func (c *carrier) endsRun(s unix.Signal) bool { return c.rules.Apply() && c.System.Warns(s) }

// asksForRerun reports whether the program has ended with a status that has the job start again. The next run
// must then not repeat that status.
func (c *carrier) asksForRerun(status unix.WaitStatus) bool {
	return slices.Contains(c.rules.RerunCodes, status.ExitStatus())
}

// checkSuccessor keeps a successor from starting its script again over the results, if the checkpoints are gone.
func (cfg *Config) checkSuccessor(j system.Job) error {
	if !j.Successor || cfg.Script == nil || !cfg.Script.IsJob() {
		return nil
	}
	if _, err := os.Stat(filepath.Join(cfg.Dir, j.ID, ledger.CallsName)); err != nil {
		return system.Unsuitable{Err: fmt.Errorf("cannot continue %s: it has ended, or this node does not see its checkpoints (choose a shared --lam-dir): %w", j.ID, err)}
	}
	return nil
}
