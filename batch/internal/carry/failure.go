package carry

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// isJob reports whether the job ends with the program.
func (c *carrier) isJob() bool {
	return c.Script != nil && c.Script.IsJob() || c.rules.Leader == os.Getpid()
}

// keepFailed keeps the last checkpoint of a program that has ended with status, if that is a failure of the whole
// job or a kill. It reports whether it did.
func (d *driver) keepFailed(ctx context.Context, status unix.WaitStatus) (bool, error) {
	outOfMemory := host.OOMKills() > d.saver.oomKills
	inScript := d.guard.InJob() && len(d.Shell.Callers) > 0 // which may go on, and needs the same status in its next run
	childKilled := status.ExitStatus() == 128+int(unix.SIGKILL) && !inScript
	killed := childKilled || outOfMemory && status != 0
	failed := d.isJob() && (status != 0 || outOfMemory && !d.Cluster) // a cluster removes the journals of a job that succeeds
	if !killed && !failed || d.Limits.Keep == 0 || d.rules.HasSandbox() || d.step.Record.Late != nil {
		return false, nil
	}
	epochs, err := d.step.Newest()
	if len(epochs) == 0 {
		return false, err
	}
	r := &d.step.Record
	failedAgain := len(r.Runs) > 1 && r.Runs[len(r.Runs)-2].Failed && d.run().From == epochs[0] && !outOfMemory
	if failedAgain && len(epochs) > 1 && d.Engine.Check(ctx, d.images, epochs[1]) == nil {
		d.Say(fmt.Sprintf("checkpoint %d has led to the failure twice, and may be from after its cause: the one before takes its place", epochs[0]))
		delete(r.Marks, epochs[0])
		epochs = epochs[1:]
	}
	j, until := &d.step.Ledger.Job, time.Now().Add(d.Limits.Keep)
	if err := d.step.Failed(ledger.Failure{Status: uint32(status), Killed: killed, Job: j.Own(), Named: j.Named, Until: until}); err != nil {
		return true, err
	}
	what := "the job has failed"
	if outOfMemory {
		what = "a process was killed for lack of memory"
	} else if killed {
		what = "a process was killed"
	}
	keeper{d.carrier}.announceKept(what, epochs[0])
	return true, nil
}

// keeper settles what a job keeps that ends without success.
type keeper struct{ *carrier }

// announceKept tells the user of the checkpoint that a job with a Failure keeps.
func (c keeper) announceKept(why string, e job.Epoch) {
	r := &c.step.Record
	c.Say(fmt.Sprintf("%s: the checkpoint after %s is kept until %s%s",
		why, usertext.Span(r.Marks[e].Ran), r.Failure.Until.Format("2006-01-02 15:04"), cmp.Or(c.resumeHint(), " (the same command resumes it)")))
	if err := c.checkRemoved(e); err != nil {
		c.Say(err.Error())
		c.step.NoteNotRequeued(err.Error())
	}
}

// keepsCancelled reports whether the job has a checkpoint that is to outlast its cancellation.
func (c keeper) keepsCancelled() bool {
	epochs, _ := c.step.Newest() // then there is none
	return len(epochs) > 0 && c.Limits.Keep > 0 && !c.rules.HasSandbox() && !c.requeuedItself() && !c.step.IsUnwanted()
}

func (c keeper) cancellation(status unix.WaitStatus) *ledger.Failure {
	j := &c.step.Ledger.Job
	return &ledger.Failure{Status: uint32(status), Cancelled: true, Job: j.Own(), Named: j.Named, Until: time.Now().Add(c.Limits.Keep)}
}

// noteCancel carries out machine.NoteCancel.
func (c keeper) noteCancel() {
	c.room.stop()
	var err error
	if c.keepsCancelled() {
		c.step.Record.Failure = c.cancellation(unix.WaitStatus(unix.SIGTERM))
		err = c.step.Save()
	} else {
		c.backup.ForgetCheckpoint()
		err = c.step.Keep(0)
	}
	if err != nil {
		c.Say(fmt.Sprintf("the checkpoints in %s stay until lam clean removes them: %v", c.step.Dir, err))
	}
}

// keepCancelled records the end of a job for which keepsCancelled holds.
func (c keeper) keepCancelled(status unix.WaitStatus) error {
	epochs, err := c.step.Newest()
	if err == nil {
		err = c.step.Failed(*c.cancellation(status))
	}
	if err == nil {
		c.announceKept("the job was cancelled", epochs[0])
	}
	return err
}

// startsOver reports whether what is stored is of a program that is now to run from its beginning. A script
// that has requeued itself may have been killed before it ended.
func (c *starter) startsOver() bool {
	return c.requeuedItself() || c.step.Record.Failure.Repeated(&c.step.Ledger.Job)
}

// checkRemoved refuses to resume a failed job that has removed files which no journal has, as a trap does that
// copies results home. The rollback would remove those copies.
func (c *carrier) checkRemoved(e job.Epoch) error {
	r := &c.step.Record
	if r.Failure == nil {
		return nil
	}
	gone, _ := journal.RemovedOutside(r.Files, e) // the rollback reports a journal that cannot be read
	if len(gone) == 0 {
		return nil
	}
	return ledger.Refusal{Err: fmt.Errorf("it cannot resume without the files that it has removed outside of its directories: %s. "+
		"Put them back, or save its results and resume with --keep-changed", strings.Join(gone[:min(len(gone), 5)], ", "))}
}
