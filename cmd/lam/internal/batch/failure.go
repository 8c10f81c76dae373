package batch

import (
	"cmp"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch/host"
	"github.com/lampause/lampause/cmd/lam/internal/batch/ledger"
)

// isJob reports whether the job ends with the program.
func (c *carrier) isJob() bool {
	return c.Script != nil && c.Script.IsJob() || c.rules.Leader == os.Getpid()
}

// keepFailed keeps the last checkpoint of a program that has ended with status, if that is a failure of the whole
// job or a kill. It reports whether it did.
func (d *driver) keepFailed(status unix.WaitStatus) (bool, error) {
	outOfMemory := host.OOMKills() > d.saver.oomKills
	inScript := d.guard != nil && len(d.Shell.Callers) > 0 // which may go on, and needs the same status in its next run
	childKilled := status.ExitStatus() == 128+int(unix.SIGKILL) && !inScript
	killed := childKilled || outOfMemory && status != 0
	failed := d.isJob() && (status != 0 || outOfMemory && !d.Cluster) // a cluster removes the journals of a job that succeeds
	if !killed && !failed || d.Limits.Keep == 0 || d.rules.HasSandbox() || d.step.Record.Late != nil {
		return false, nil
	}
	mark, err := d.step.NewestMark()
	if mark == nil {
		return false, err
	}
	j, until := &d.step.Ledger.Job, time.Now().Add(d.Limits.Keep)
	if err := d.step.Failed(ledger.Failure{Status: uint32(status), Killed: killed, Job: j.Own(), Named: j.Named, Until: until}); err != nil {
		return true, err
	}
	if d.saver.count > 0 { // else the newest one may be damaged
		_ = d.step.Keep(1) // it only takes room
	}
	what := "the job has failed"
	if outOfMemory {
		what = "a process was killed for lack of memory"
	} else if killed {
		what = "a process was killed"
	}
	d.Say(fmt.Sprintf("%s: the checkpoint after %s is kept until %s%s", what, short(mark.Ran), until.Format("2006-01-02 15:04"), cmp.Or(d.resumeHint(), " (the same command resumes it)")))
	return true, nil
}

// startsOver reports whether what is stored is of a program that is now to run from its beginning. A script
// that has requeued itself may have been killed before it ended.
func (c *carrier) startsOver() bool {
	return c.requeuedItself() || c.step.Record.Failure.Repeated(&c.step.Ledger.Job)
}
