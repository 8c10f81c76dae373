package carry

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/workspace"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
)

// resumer restarts the program from one checkpoint.
type resumer struct {
	*carrier
	epoch    job.Epoch
	conflict error // why resumable has discarded the checkpoints
}

func (c *resumer) restart(ctx context.Context) error {
	mark := c.step.Record.Marks[c.epoch]
	c.streams.Config.Exact = c.step.Record.Exact(c.epoch)
	if err := c.openStreams(ctx, &mark, true); err != nil {
		return err
	}
	if err := c.rollBackOutput(&mark, false); err != nil {
		return err
	}
	c.exemptOutput(nil)
	c.streams.Declare(c.epoch)
	around := c.around(ctx)
	around.Printed, around.Outside, around.Moved = mark.Printed, mark.Outside, c.space.Moved
	around.Exact, around.OldPrograms, around.PIDLimit = c.step.Record.Exact(c.epoch), c.OldPrograms, c.step.Record.PIDs.Limit()
	c.report(undo.TakenLocks(ctx, c.step.Record.Files, c.images, c.epoch, around.Exact))
	oomKills := host.OOMKills()
	notes, err := c.restore(ctx, around)
	if err != nil {
		c.streams.Drop()
		if aside.LacksRoom(err) { // another node would find the same disk
			return err
		}
		if host.OOMKills() > oomKills {
			err = fmt.Errorf("a process was killed for lack of memory; the checkpoint holds %s, so resume it with a higher limit: %w", job.SizeText(mark.Bytes), err)
		}
		if err = c.notRestarted(err); errors.Is(err, job.ErrConflict) {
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
		again = "; its wall clock jumps by " + usertext.Span(time.Since(mark.Time)) + again
	}
	c.tell("run %d, on %s: goes on from checkpoint %d, taken on %s after %s (%s)%s",
		len(c.step.Record.Runs)+1, host.Name(), c.epoch, mark.Node, usertext.Span(mark.Ran), job.SizeText(mark.Bytes), again)
	c.report(notes)
	if c.Policy != "" && c.Policy != around.Policy {
		c.Say(fmt.Sprintf("--files %s has no effect: the job keeps --files %s, with which it has started", c.Policy, around.Policy))
	}
	return nil
}

// restore has the engine restart the program. Without a journal, only the record tells whether files are those of
// the epoch. So the stored one stops saying so before the program can run, and not only when begin adds the run.
func (c *resumer) restore(ctx context.Context, a Around) (notes []job.Note, err error) {
	marks := c.step.Record.Marks
	mark, unjournaled := marks[c.epoch], c.lacksJournal()
	if unjournaled && a.Exact {
		left := mark
		left.Last = false
		marks[c.epoch] = left
	}
	err = c.step.Save() // also finds a full disk before the program runs
	marks[c.epoch] = mark
	if err == nil {
		c.program, notes, err = c.Engine.Restart(ctx, c.images, c.epoch, a)
	}
	switch {
	case unjournaled && a.Exact && err != nil:
		err = errors.Join(err, c.step.Save())
	case unjournaled && !a.Exact:
		notes = append(notes, job.Unjournaled(a.Policy, c.epoch))
	}
	return notes, err
}

// lacksJournal reports whether the user has chosen to do without one, or no directory could hold it.
func (c *resumer) lacksJournal() bool {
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
