package machine

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/system"
)

// Event is something that has happened, or the reply to an Action.
type Event interface{ event() }

type (
	// Started is the first event.
	Started struct{}
	// Tick says that the time of State.Wait has passed, and that no Signal is pending.
	Tick struct{}
	// Requested says that the program or its owner wants a checkpoint.
	Requested struct{}
	// VacateOrdered says that the owner wants a last checkpoint, and no further run. If it fails, the program runs on.
	VacateOrdered struct{}
	// RequeueOrdered says that the owner wants a last checkpoint and another run, as at the time limit.
	RequeueOrdered struct{}
	// KillOrdered says that the owner wants the program ended at once, and nothing kept.
	KillOrdered struct{}
	// JournalLost says that the files can no longer be rolled back completely to the newest checkpoint.
	JournalLost struct{}
	// StepBegan says that a script has called srun.
	StepBegan struct{}

	// Signal is one that lam has received.
	Signal struct {
		Number     unix.Signal
		FromCaller bool // the script has sent it to its call of lam
		ToSteps    bool // it was sent to the job's steps, and not to its script
		Warns      bool // as system.System.Warns
	}

	// Checkpointed ends a Checkpoint.
	Checkpointed struct {
		Failed    bool
		Aborted   bool // by Join
		Disturbed bool // as in Answer: it has failed for that
		Fatal     bool // --preflight ends the program for it
		Took      time.Duration
		Cost      time.Duration // run time that the program has lost to it
		Nodes     int           // that the program runs on; 0 counts as 1
		New       int64         // bytes written
	}

	// Exited is the end of the program.
	Exited struct {
		Status unix.WaitStatus
		Fault  Fault
	}

	// Answer is the reply to Ask.
	Answer struct {
		Answered bool // by the batch system; otherwise Outlook is empty
		Outlook  system.Outlook
		Problem  string // why not
		Latency  time.Duration

		Catches       bool // the program handles Ask.Signal
		DiesOfTerm    bool // it is known not to handle SIGTERM
		Disturbed     bool // a signal has reached the job's other processes, so the program's state cannot be trusted
		SelfRequeued  bool // the script has requeued its own job
		CallerStopped bool // another call of lam has ended the script
		Progress      bool // another run would get further than this one; only for Ask.Local
	}

	// Measured is the reply to Measure.
	Measured struct {
		Bytes  int64
		Failed bool
	}
	// Stopped is the reply to Stop and Finish.
	Stopped struct{ Progress bool }
	// Requeued is the reply to Requeue.
	Requeued struct{ Result RequeueResult }
)

// Fault is why a program has no exit status.
type Fault int

// The faults.
const (
	NoFault Fault = iota
	NodesLost
	RecoveryRefused // for files that others have changed
	EngineFailed
)

// RequeueResult is the batch system's reaction to a Requeue.
type RequeueResult int

// The results.
const (
	Granted    RequeueResult = iota // or the next run is up to the user
	Unanswered                      // or another error that may pass
	Refused                         // the site does not requeue this job
	JobCancelled
	SuccessorSubmitted
)

func (Started) event()        {}
func (Tick) event()           {}
func (Requested) event()      {}
func (VacateOrdered) event()  {}
func (RequeueOrdered) event() {}
func (KillOrdered) event()    {}
func (JournalLost) event()    {}
func (StepBegan) event()      {}
func (Signal) event()         {}
func (Checkpointed) event()   {}
func (Exited) event()         {}
func (Answer) event()         {}
func (Measured) event()       {}
func (Stopped) event()        {}
func (Requeued) event()       {}
