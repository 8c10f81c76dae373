package carry

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/rerun"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/workspace"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/job"
)

// begin starts the program, or restarts it from its newest image.
func (c *carrier) begin(ctx context.Context) (err error) {
	run := ledger.Run{Node: host.Name(), Began: time.Now(), Job: c.step.Ledger.Job.Own(), Shape: c.keepShape()}
	if err := c.step.SetCluster(c.Cluster); err != nil {
		return c.elsewhere(ctx, err)
	}
	if c.images, err = c.step.Images(); err != nil {
		return err
	}
	if !c.Cluster {
		_ = c.step.Keep(math.MaxInt) // what a killed run has half written takes the program's room; the first checkpoint tries again
	}
	if late := c.step.Record.Late; late != nil && late.Whole {
		err = c.passOn(ctx)
	} else {
		c.step.Record.Late = nil
		run.From, err = c.goOn(ctx)
	}
	if err != nil {
		return err
	}
	if run.From > 0 && !c.Cluster {
		c.room.start(c.images, run.From, c.step.Record.Marks[run.From].Bytes)
	}
	c.start = time.Now()
	rec := &c.step.Record
	rec.NotCheckpointed, rec.NotRequeued, rec.Failure = "", "", nil
	rec.Runs, rec.Unfit = append(rec.Runs, run), nil
	if first := rec.FirstShape().Nodes; c.Script != nil && first > 0 && run.Shape.Nodes > first {
		c.Say(fmt.Sprintf("the job uses only %d of this run's %d nodes, as in its first run; --nodes=%[1]d keeps its processors and memory together", first, run.Shape.Nodes))
	}
	c.account(time.Since(run.Began))
	c.said.Store(0)
	err = errors.Join(c.streams.Started(), c.step.Save())
	if c.guard.PrintNotes(); c.step.Begun {
		c.guard.Observe(ctx, rerun.MinCopyTime) // what the rollback has changed
	}
	return err
}

// goOn restarts the program from its newest image and returns that epoch, or starts it from the beginning.
func (c *carrier) goOn(ctx context.Context) (_ job.Epoch, err error) {
	epoch, err := c.newest(ctx)
	defer func() {
		if r := &c.step.Record; err != nil && r.Marks[epoch].Temp {
			_ = r.RemoveTemp() //nolint:errcheck // the image has these files, and the next run tries again
		}
	}()
	resumes := false
	if err == nil {
		err = streams.UndoMoves(c.step, epoch, c.Stdio)
	}
	if epoch > 0 && err == nil {
		resumes, err = c.resumable(ctx, epoch)
	}
	switch {
	case err != nil:
		return 0, err
	case !resumes:
		return 0, c.startNew(ctx, c.conflict != nil)
	}
	return epoch, c.restart(ctx, epoch)
}

// newest returns the newest epoch whose image is whole, 0 when the program has none.
func (c *carrier) newest(ctx context.Context) (job.Epoch, error) {
	epochs, err := c.step.Newest()
	if err != nil {
		return 0, err
	}
	for _, e := range epochs {
		if _, err := c.images.Committed(e); errors.Is(err, image.ErrVersion) {
			return 0, err
		}
		err := c.Engine.Check(ctx, c.images, e)
		if err == nil {
			return e, nil
		}
		if !errors.Is(err, image.ErrCorrupt) && !errors.Is(err, image.ErrIncomplete) {
			return 0, err
		}
		c.Say(fmt.Sprintf("checkpoint %d is damaged: %v", e, err))
	}
	if len(epochs) > 0 {
		return 0, fmt.Errorf("none of the %d checkpoints in %s can be used", len(epochs), c.step.Dir)
	}
	return 0, nil
}

func (c *carrier) restart(ctx context.Context, e job.Epoch) error {
	mark := c.step.Record.Marks[e]
	c.streams.Config.Exact = c.step.Record.Exact(e)
	if err := c.openStreams(ctx, &mark, true); err != nil {
		return err
	}
	if err := c.rollBackOutput(&mark, false); err != nil {
		return err
	}
	c.exemptOutput(nil)
	c.streams.Declare(e)
	around := c.around(ctx)
	around.Printed, around.Outside, around.Moved = mark.Printed, mark.Outside, c.space.Moved
	around.Exact, around.OldPrograms = c.step.Record.Exact(e), c.OldPrograms
	notes, err := c.restore(ctx, e, around)
	if err != nil {
		c.streams.Drop()
		if aside.LacksRoom(err) { // another node would find the same disk
			return err
		}
		if err = c.notRestarted(e, err); errors.Is(err, job.ErrConflict) {
			return err
		}
		return c.elsewhere(ctx, restoreError{err})
	}
	c.earlier, c.printedBefore = mark.Ran, mark.Printed
	again := ""
	if c.streams.Replays {
		again = "; the reader of its pipe gets all output again"
	}
	if !mark.Time.IsZero() {
		again = "; its wall clock jumps by " + short(time.Since(mark.Time)) + again
	}
	c.tell("run %d, on %s: goes on from checkpoint %d, taken on %s after %s (%s)%s",
		len(c.step.Record.Runs)+1, host.Name(), e, mark.Node, short(mark.Ran), job.SizeText(mark.Bytes), again)
	c.report(notes)
	if c.Policy != "" && c.Policy != around.Policy {
		c.Say(fmt.Sprintf("--files %s has no effect: the job keeps --files %s, with which it has started", c.Policy, around.Policy))
	}
	return nil
}

// restore has the engine restart the program. Without a journal, only the record tells whether files are those of
// epoch e. So the stored one stops saying so before the program can run, and not only when begin adds the run.
func (c *carrier) restore(ctx context.Context, e job.Epoch, a Around) (notes []job.Note, err error) {
	marks := c.step.Record.Marks
	mark, unjournaled := marks[e], c.lacksJournal()
	if unjournaled && a.Exact {
		left := mark
		left.Last = false
		marks[e] = left
	}
	err = c.step.Save() // also finds a full disk before the program runs
	marks[e] = mark
	if err == nil {
		c.program, notes, err = c.Engine.Restart(ctx, c.images, e, a)
	}
	switch {
	case unjournaled && a.Exact && err != nil:
		err = errors.Join(err, c.step.Save())
	case unjournaled && !a.Exact:
		notes = append(notes, job.Unjournaled(a.Policy, e))
	}
	return notes, err
}

// lacksJournal reports whether the user has chosen to do without one, or no directory could hold it.
func (c *carrier) lacksJournal() bool {
	r := &c.step.Record
	if r.FilePolicy() != job.FilesUndo {
		return true
	}
	if len(r.Files.Dirs) > 0 {
		return false
	}
	_, why := workspace.Cover(c.Program.Dir)
	return why != ""
}
