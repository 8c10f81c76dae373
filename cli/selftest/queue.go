package selftest

import (
	"context"
	"time"
)

// The files of a test job, in its directory.
const (
	ScriptFile = "job.sh"
	OutputFile = "out"
	ErrorFile  = "err"
)

// Queue is the batch system of a site, with the user's options. Its errors are for users.
type Queue interface {
	Describe() Request
	// SubmitPlain submits the ScriptFile in dir from there.
	SubmitPlain(ctx context.Context, dir string) (Job, error)
	// SubmitProtected does the same under lam, which keeps all that it stores of the job below store.
	SubmitProtected(ctx context.Context, dir, store string, spares int) (ProtectedJob, error)
}

// Request is what the user has asked of a Queue.
type Request struct {
	Submit    string   // the batch system's command
	Options   []string // of that command
	Own       []string // of lam
	Directive string   // a line for the head of the script
	Launcher  string   // the batch system's, for an MPI without one that we know; "" for none
	Dir       string   // for checkpoints; "" for the working directory
	Spares    int      // negative if the user has not chosen
}

// Job is a job in a Queue.
type Job interface {
	Number() string
	// Status asks the batch system, which may fail to answer.
	Status(ctx context.Context) (JobStatus, error)
	// Remove cancels the job, and returns when it has left the queue.
	Remove(ctx context.Context) error
}

// JobStatus is what a Job is doing. Not every batch system tells Running and Why.
type JobStatus struct {
	Running bool
	Ended   bool   // or it will never start
	Why     string // the batch system's words for that, or for why the job waits
	Barred  bool   // by a limit of its queue, it will not start; also Ended

	Resumed  bool // a run of a ProtectedJob has continued from a checkpoint
	ExitCode *int // of a ProtectedJob that has ended
}

// ProtectedJob is a Job that takes orders while it runs.
type ProtectedJob interface {
	Job
	Checkpoint(ctx context.Context) (Checkpoint, error)
	// FailNode kills the job's processes on one node, and returns when the job has recovered.
	FailNode(ctx context.Context) error
	// Requeue ends the run as its time limit would, and returns when its last checkpoint is stored.
	Requeue(ctx context.Context) error
}

// Checkpoint is what a ProtectedJob has written to its directory of checkpoints, and how long that took.
type Checkpoint struct {
	Bytes int64
	Took  time.Duration
}
