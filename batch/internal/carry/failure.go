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
	d.Say(fmt.Sprintf("%s: the checkpoint after %s is kept until %s%s", what, short(r.Marks[epochs[0]].Ran), until.Format("2006-01-02 15:04"), cmp.Or(d.resumeHint(), " (the same command resumes it)")))
	if err := d.checkRemoved(epochs[0]); err != nil {
		d.Say(err.Error())
		d.step.NoteNotRequeued(err.Error())
	}
	return true, nil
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
