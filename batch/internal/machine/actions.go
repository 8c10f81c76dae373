package machine

import (
	"time"

	"golang.org/x/sys/unix"
)

// Action is what the driver has to do. Only the last action of a Step has a reply, and that is the next event.
type Action interface{ action() }

type (
	// Ask gathers an Answer.
	Ask struct {
		Local  bool          // without the batch system
		Signal unix.Signal   // that is being judged
		After  time.Duration // wait that long first
	}
	// Checkpoint begins one. Other events may come before Checkpointed.
	Checkpoint struct {
		Last bool // it ends the program
	}
	// Join waits for the checkpoint under way, and replies Checkpointed. An aborted one may have succeeded.
	Join struct{ Abort bool }
	// Measure estimates the scratch files that no checkpoint has, and replies Measured.
	Measure struct{}
	// Forward passes a signal on.
	Forward struct {
		Signal  unix.Signal
		ToSteps bool
	}
	// Say prints a message into the job's log.
	Say struct {
		Text string
		Info bool // nothing went wrong
	}
	// Salvage stores the newest checkpoint that lost nodes have left.
	Salvage struct{ Within time.Duration }
	// NoteCancel settles what becomes of the checkpoints of a cancelled program, which may last until lam is killed.
	NoteCancel struct{}
	// Stop ends what is left of a program that has not finished, and replies Stopped.
	Stop struct {
		Early bool // its run could have gone on; too many of those fail the job
	}
	// Finish records the program's own end, and replies Stopped.
	Finish struct {
		Status   unix.WaitStatus
		Replayed bool // another run follows, and repeats the status
	}
	// PrepareNextRun precedes the Requeue of a stopped program. It waits for concurrent calls of lam.
	PrepareNextRun struct{ Within time.Duration }
	// Requeue asks for another run, and replies Requeued.
	Requeue struct{ OrSuccessor bool }
	// End is the last action.
	End struct {
		Outcome Outcome
		Status  unix.WaitStatus
	}
)

// Outcome is how a run ends.
type Outcome string

// The outcomes.
const (
	Finished    Outcome = "finished"  // the program has ended by itself
	Continues   Outcome = "continues" // in the next run
	Discarded   Outcome = "discarded" // cancelled, killed, or to start again: the job is not run again for it
	Killed      Outcome = "killed"    // the program alone, while its run goes on
	AtLimit     Outcome = "at its limit"
	Vacated     Outcome = "vacated"   // stored by VacateOrdered
	Stuck       Outcome = "stuck"     // checkpoints fail, and runs get no further
	TooEarly    Outcome = "too early" // there is nothing to resume
	NotRequeued Outcome = "not requeued"
	HandedOver  Outcome = "handed over" // to a successor job
	Unfit       Outcome = "unfit"       // by --preflight
	Failed      Outcome = "failed"      // with the error of Exited
)

func (Ask) action()            {}
func (Checkpoint) action()     {}
func (Join) action()           {}
func (Measure) action()        {}
func (Forward) action()        {}
func (Say) action()            {}
func (Salvage) action()        {}
func (NoteCancel) action()     {}
func (Stop) action()           {}
func (Finish) action()         {}
func (PrepareNextRun) action() {}
func (Requeue) action()        {}
func (End) action()            {}
