package carry

import (
	"cmp"
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/call"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/rerun"
)

// holdTraps keeps the script's traps from running at the end of a run before the program and its files are safe.
// Where lam ends the script itself, no trap runs.
func (c *carrier) holdTraps() (release func()) {
	if c.HoldTerm == nil || c.Shell == nil || c.Script != nil || c.rules.Apply() {
		return func() {}
	}
	return c.HoldTerm(c.Shell.Trapping(), c.resumes.Load)
}

// newGuard returns nil if the program is a whole script, of which no line runs again.
func (c *starter) newGuard() *rerun.Guard {
	if c.Shell == nil || c.Script != nil {
		return nil
	}
	return &rerun.Guard{Space: c.space, Shell: c.Shell, Stdio: c.Stdio, Home: c.System.Home(), OnConflict: c.OnConflict, Afresh: c.Afresh, Quiet: c.Quiet}
}

func (c *carrier) exit(ctx context.Context) error {
	return c.guard.Exit(ctx, rerun.MinCopyTime, c.resumes.Load())
}

// conclude turns the result of a call into a StopError if the script must not go on.
func (c *carrier) conclude(ctx context.Context, status unix.WaitStatus, err error) error {
	if c.Shell != nil && c.Script == nil && errors.As(err, &ledger.Refusal{}) && c.step == nil {
		c.Say(rerun.StopAdvice)
		return call.StopError{Err: err}
	}
	if c.guard.InJob() && errors.As(err, &killedError{}) {
		return call.StopError{Err: err}
	}
	if c.guard.InJob() && errors.As(err, &storedError{}) {
		return call.StopError{Err: errors.Join(err, c.restoreOutput(ctx), c.exit(ctx))}
	}
	return c.guard.Conclude(ctx, status, cmp.Or(err, c.exit(ctx)), c.restoreOutput)
}
