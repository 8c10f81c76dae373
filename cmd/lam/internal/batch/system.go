package batch

import (
	"cmp"
	"context"
	"time"

	"golang.org/x/sys/unix"
)

// Job says which job of a batch system this process belongs to.
type Job struct {
	ID    string // the same in all runs, and a name for files; "" outside of a batch system
	Run   string // no other run of the job has the same
	First bool   // nothing of this job can be left from an earlier run
	// Heir is the job's own ID when it goes on with the programs of another job; ID
	// is then that of the other one.
	Heir string
	// Outputs are the files that the batch system opens for the script. They may be
	// empty when the next run begins, whatever the flags of the descriptor say.
	Outputs []Output

	chained    bool              // an Heir that works under ID even if all programs there have ended
	successor  bool              // submitted by the run before
	sweeps     bool              // like First, but only for removing what other jobs have left
	outputKeys map[string]string // for Outputs whose paths differ from run to run
}

// outputKey returns the name under which the ledger knows an output.
func (j *Job) outputKey(path string) string { return cmp.Or(j.outputKeys[path], path) }

// Output is a file that a batch script writes to.
type Output struct {
	Path    string
	Appends bool // every write of the script goes to its end
}

// Fate is what becomes of a run of a job.
type Fate int

// The fates.
const (
	Running   Fate = iota // nothing is known to end it
	Returning             // it ends, and the batch system runs the job again by itself
	Ending                // it ends before its time, and the job with it, unless it is requeued
	Cancelled             // its owner does not want it any more
)

// Outlook is what a batch system says of the run.
type Outlook struct {
	Fate  Fate
	Left  time.Duration // until the batch system ends the run; Unlimited for no limit
	Grace time.Duration // from the first signal until all processes are killed
}

// Unlimited is more time than any job has.
const Unlimited = time.Duration(1<<63 - 1)

// System is a batch system, as seen from within one of its jobs.
type System interface {
	// Home is the directory that the job was submitted from; "" when not known.
	Home() string
	Job(ctx context.Context) (Job, error)
	// Prepare does what has to be done while the job runs so that it can be run
	// again.
	Prepare(ctx context.Context) error
	// Outlook queries the batch system again. After an error what was known before still holds.
	Outlook(ctx context.Context) (Outlook, error)
	// Warns reports whether s alone says that the run is about to end, for batch
	// systems that cannot be asked.
	Warns(s unix.Signal) bool
	// Over reports whether the job of that ID, as Job gives them, is known to be over
	// for good.
	Over(ctx context.Context, id string) bool
	// Requeue has the job run again, and soon. That ends the run under way, or the
	// run ends with the caller. With elsewhere, the next run is to be on another
	// node, as far as the batch system can be told.
	//
	// Expected errors: errCancelled, when the owner of the job does not want that.
	Requeue(ctx context.Context, elsewhere bool) error
}

// askLimit bounds every question to a batch system: a busy one answers late, one
// that is down never.
const askLimit = 15 * time.Second
