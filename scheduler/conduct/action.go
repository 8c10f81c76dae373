package conduct

import (
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// Action is something for the driver to do: Propose, StartPod, KillPod, Call,
// Copy, Prefetch, Standby, Seal, Drop, ReadCPU, PullBarriers, AskSilence, Examine, Answer or BarrierAnswer. Actions of one
// Step may be carried out in parallel, in any order.
type Action interface{ action() }

// Propose puts a command into the log. Its Done carries success when the command was applied, the scheduler's
// refusal, or apierror.Unavailable when the outcome is unknown. The driver sends the Committed with the new
// state BEFORE Done.
type Propose struct {
	Ref     Ref
	Command scheduler.Command
	Timeout time.Duration
}

// StartPod builds a pod on Node: link, supervisor, pod-init and, unless
// Spec.Restore, the ranks. Done when all of these are up. A Failure with an Exit
// says that the program cannot be started anywhere. StartPod succeeds at once when
// a supervisor of the same incarnation is there already; one of an older
// incarnation is killed first. The driver fills in the directories and DaemonPort
// of Spec.
type StartPod struct {
	Ref     Ref
	Job     job.ID
	Pod     job.PodIndex
	Node    job.NodeID
	Spec    podapi.PodSpec
	Timeout time.Duration
}

// KillPod kills every supervisor and process of a pod on Node that was built in
// incarnation UpTo or earlier. Success means that none of them exists any more,
// which is a positive fence.
type KillPod struct {
	Ref     Ref
	Job     job.ID
	Pod     job.PodIndex
	Node    job.NodeID
	UpTo    job.Incarnation
	Drain   bool // the job ended: let the output be read first, as far as Timeout allows
	Final   bool // ... and it will not be restarted from its images: its files stay as they are
	Timeout time.Duration
}

// Call sends Request to the supervisor of a pod.
type Call struct {
	Ref     Ref
	Job     job.ID
	Pod     job.PodIndex
	Node    job.NodeID
	Request podapi.PhaseRequest
	Timeout time.Duration
}

// Copy makes node To hold a verified, durable copy of a pod's image, fetched
// from any of From (which may contain To itself: then it is checked only).
// It serves replication and staging. Urgent copies belong to a recovery and
// are not paced.
type Copy struct {
	Ref     Ref
	Job     job.ID
	Epoch   job.Epoch
	Pod     job.PodIndex
	From    []job.NodeID
	To      job.NodeID
	Written job.Written
	UID     uint32 // owner of the job
	GID     uint32
	Groups  []uint32
	Urgent  bool
	Digests bool // check the digests, as no rank survived to vouch for the images
	Timeout time.Duration
}

// Prefetch lets node To receive the pages of an image while From writes them, ahead of a Copy. It is
// not answered, and nothing depends on it.
type Prefetch struct {
	Job      job.ID
	Epoch    job.Epoch
	Pod      job.PodIndex
	From, To job.NodeID
	UID, GID uint32 // owner of the job
	Timeout  time.Duration
}

// Standby makes Node keep a pod on standby for the next incarnation, which Spec describes, and brings its
// memory forward. Without From that is to the node's image of Epoch. With From it is to the pod on that node: as
// it runs if Epoch is 0, else as it stands at that live epoch. Done.Reply.Bytes is what was carried, 0 if the
// difference was larger than Most. A StartPod of that incarnation takes the standby over.
type Standby struct {
	Ref     Ref
	Job     job.ID
	Pod     job.PodIndex
	Node    job.NodeID
	Spec    podapi.PodSpec
	Epoch   job.Epoch
	Digest  string // of the image
	From    job.NodeID
	Most    int64 // 0 = any
	Timeout time.Duration
}

// Seal makes a holder write the COMMITTED record of an epoch beside the
// images, with everything that a fresh cluster needs to restart the job. Job
// is the replicated record (immutable); Pods are the images held there.
// In a large job, the driver gives most holders a brief record.
type Seal struct {
	Ref     Ref
	Node    job.NodeID
	Job     *scheduler.Job
	Epoch   scheduler.Epoch
	Pods    []job.PodIndex
	Timeout time.Duration
}

// Examine has gossip probe a node again that it considers dead. It has no Done.
type Examine struct {
	Node scheduler.NodeRef
}

// Drop lets a node delete the files of an epoch of a job, or of the whole job
// (Epoch 0). It is answered only if it has a Ref; the sweep with State.ImagesOn
// finds what it missed.
type Drop struct {
	Node     job.NodeID
	Job      job.ID
	Epoch    job.Epoch
	Finished bool // the job ended by itself
	Ref      Ref  // 0 unless Config.Measure is set
}

// ReadCPU asks Node how much CPU time its daemon and its supervisors of a job have used so far (Done.CPU).
type ReadCPU struct {
	Ref     Ref
	Node    job.NodeID
	Job     job.ID
	Timeout time.Duration
}

// PullBarriers asks a pod for all barriers at which it ever arrived (Done.Barriers): a new leader, or a new
// incarnation, must learn them again.
type PullBarriers struct {
	Ref     Ref
	Job     job.ID
	Pod     job.PodIndex
	Node    job.NodeID
	Timeout time.Duration
}

// AskSilence asks a pod which other pods it cannot reach (Done.Silence). The pod tries for some seconds
// before it answers.
type AskSilence struct {
	Ref     Ref
	Job     job.ID
	Pod     job.PodIndex
	Node    job.NodeID
	Timeout time.Duration
}

// Answer ends a Verb. Failure is nil on success.
type Answer struct {
	Ticket  Ticket
	Failure *apierror.Error
	Epoch   job.Epoch // VerbCheckpoint, VerbVacate
	Bytes   int64
	StallMS float64
}

// BarrierAnswer answers the Barriers with these tickets. With Stale set the answer is 409, and the pod posts
// again in its current incarnation.
type BarrierAnswer struct {
	Job     job.ID
	Tickets []Ticket
	Reply   podapi.BarrierReply
	Stale   bool

	Round    Ticket // the first that got these puts; they must not be changed
	Answered int    // how many tickets have got them, with these
}

func (Propose) action()       {}
func (StartPod) action()      {}
func (KillPod) action()       {}
func (Call) action()          {}
func (Copy) action()          {}
func (Standby) action()       {}
func (Seal) action()          {}
func (Prefetch) action()      {}
func (ReadCPU) action()       {}
func (Examine) action()       {}
func (Drop) action()          {}
func (PullBarriers) action()  {}
func (AskSilence) action()    {}
func (Answer) action()        {}
func (BarrierAnswer) action() {}
