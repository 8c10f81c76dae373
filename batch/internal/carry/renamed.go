package carry

import (
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
)

// A step is known by its command and the path of its directory. Under another path the same call would be
// a new step, which starts over the results of the old one.

// checkRenamed refuses a new step, and removes it, if an earlier run knew it under another path. With Afresh it
// removes the old one instead.
//
// Expected errors: Refusal; those of the file system.
func (c *starter) checkRenamed(ctx context.Context) error {
	s := c.step
	s.Record.DirID, s.Record.Stored = host.DirID(c.Program.Dir), s.Dir
	if c.Name != "" || len(s.Record.Runs) > 0 {
		return nil
	}
	old, err := s.UnderOtherPath(func(old *ledger.Step) bool { return s.Continues(old) || c.space.LostWithTemp(old) })
	if err != nil || old == nil {
		return err
	}
	if !c.Afresh {
		cure := "Run it under that path again"
		if c.space.LostWithTemp(old) {
			cure = "A checkpoint holds a working directory in $TMPDIR only if the whole script runs below lam (lam batch bash SCRIPT). Do that"
		}
		return errors.Join(ledger.Refusal{Err: fmt.Errorf("an earlier run of this command is stored in %s, from when this directory was %s\n"+
			"Not restarted. %s, or repeat the command with --start-afresh", old.Dir, old.Record.Program.Dir, cure)}, s.Forget(ctx))
	}
	if err := old.Discard(ctx); err != nil {
		return errors.Join(fmt.Errorf("discard the earlier run in %s: %w", old.Record.Program.Dir, err), s.Forget(ctx))
	}
	c.Say("starting afresh, as this directory was " + old.Record.Program.Dir + " in the last run")
	return nil
}
