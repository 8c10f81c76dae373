package carry

import (
	"context"
	"errors"
	"maps"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// restoreOutput gives the output, which was emptied for a run that now fails, what the program has printed so far.
func (c *carrier) restoreOutput(ctx context.Context) error {
	if c.step == nil || c.streams.Opened() {
		return nil
	}
	mark := c.step.Record.End
	if c.step.Record.Status == nil {
		newest, err := c.step.NewestMark()
		if newest == nil {
			return err
		}
		mark = *newest
	}
	mark.Piped, mark.Inherited = false, maps.Clone(mark.Inherited) // inputs may be why it fails
	maps.DeleteFunc(mark.Inherited, func(_ int, m ledger.InheritedMark) bool { return m.Role != ledger.RoleOutput })
	if err := c.openStreams(ctx, &mark, false); err != nil {
		return err
	}
	return errors.Join(c.streams.Started(), c.streams.Drain())
}

// RestoreOutput is for a script that fails before Run. It needs System, Dir, Script, Stdio, Outputs and Say.
func RestoreOutput(ctx context.Context, cfg Config) error {
	step, err := ledger.Resumable(ctx, cfg.System, cfg.Dir)
	if step == nil {
		return err
	}
	step.Ledger.Job.Outputs = append(step.Ledger.Job.Outputs, cfg.Outputs...)
	return (&carrier{Config: cfg, step: step}).restoreOutput(ctx)
}

// openStreams opens the streams, and reports what that did to the output of others.
func (c *carrier) openStreams(ctx context.Context, from *ledger.Mark, writes bool) error {
	s := &c.streams.Config
	s.Inherited, s.KeepChanged, s.Caller = c.Inherited, c.OnConflict == job.ConflictKeep, c.Caller
	s.Overruled = c.OnConflict != job.ConflictRefuse || c.Afresh
	s.Sole = c.step.Ledger.Job.ID == "" || c.Script != nil && c.Script.IsJob()
	s.Cluster, s.Relayed, s.Exact = c.Cluster, c.Cluster && c.Script != nil, s.Exact || !writes
	err := c.streams.Open(ctx, c.step, c.Stdio, from, writes)
	if len(c.step.Notes) > 0 || len(c.step.Record.ReaderLogs) > 0 {
		c.report(c.step.Notes)
		_ = c.step.Save() // they are printed, and count in this run
	}
	return err
}

// exemptOutput keeps the journal away from the files that the streams restore; m may be nil.
func (c *carrier) exemptOutput(m *ledger.Mark) {
	r := &c.step.Record
	r.Files = undo.WithScope(r.Files, journal.Config{Exempt: c.streams.Exempt(m)})
}

// countMessages has Say keep c.said.
func (c *carrier) countMessages() {
	say := c.Say
	c.Say = func(text string) {
		c.said.Add(int64(len("lam: " + text + "\n")))
		say(text)
	}
}

// printed reports whether the program has printed anything in this run, up to its last checkpoint e.
func (d *driver) printed(e job.Epoch) bool {
	if d.Cluster {
		return d.step.Record.Marks[e].Printed != d.printedBefore
	}
	return d.streams.Grown(d.said.Load())
}

// rollBackOutput follows openStreams for a program that is about to run.
//
// Expected errors: *aside.RoomError.
func (c *carrier) rollBackOutput(from *ledger.Mark, afresh bool) error {
	if notes := c.streams.RollBack(from, afresh); len(notes) > 0 {
		c.report(notes)
		_ = c.step.Save() // as in openStreams
	}
	err := c.streams.Refusal()
	if err != nil {
		c.streams.Drop()
	}
	return err
}
