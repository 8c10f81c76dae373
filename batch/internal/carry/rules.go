package carry

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
)

// This file has what a carrier does because of Rules.

// adoptRules adapts the configuration to the batch system.
func (c *carrier) adoptRules() error {
	if c.rules = system.RulesOf(c.System); !c.rules.Apply() {
		return nil
	}
	system.ShareSuccessor(c.System, ledger.SubmitOnce(c.Dir, c.System, func(id string) { c.tell("the job continues as %s", id) }))
	// Jobs start in the home directory, and scripts change to the submit directory themselves.
	home, submitted := host.HomeDir(), host.Resolved(c.System.Home())
	if host.Resolved(c.Program.Dir) == home && c.System.Home() != "" && !job.Within(submitted, []string{home}) {
		c.Scope.Dirs = append(slices.Clip(c.Scope.Dirs), submitted)
	}
	return c.openSandbox()
}

// applyView gives a program that starts on one node host files that outlast the run.
func (c *starter) applyView() (err error) {
	if c.View != nil {
		c.Program.Env, err = c.View.Apply(c.Program.Env, c.step.ScriptDir())
	}
	return err
}

// checkSuccessor keeps a successor from starting its script again over the results, if the checkpoints are gone.
func (c *starter) checkSuccessor(j system.Job) error {
	if !j.Successor || c.Script == nil || !c.Script.IsJob() {
		return nil
	}
	if _, err := os.Stat(filepath.Join(c.Dir, j.ID, ledger.CallsName)); err != nil {
		return system.Unsuitable{Err: fmt.Errorf("cannot continue %s: it has ended, or this node does not see its checkpoints (choose a shared --lam-dir): %w", j.ID, err)}
	}
	return nil
}
