package conduct

import (
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// Ref identifies a request of a Leader; unique within its life, never 0.
type Ref uint64

// Ticket identifies a question that the driver asks (a user's verb, a PMI
// barrier). The driver chooses it; 0 means that nobody waits for the answer.
type Ticket uint64

// Event is something that a Leader is told: Committed, Tick, Done, Suspect,
// Cleared, Evidence, Former, Unsaved, PodReport, PodGone, RollCall, Advanced, Working, Verb or Barrier.
type Event interface{ event() }

// Committed brings the replicated state after the newest applied entry. It is
// the first event that a Leader gets, and comes after every change; skipping
// states in between is allowed, going back is not.
type Committed struct {
	State *scheduler.State
}

// Tick says that time has passed.
type Tick struct{}

// Done answers the action with that Ref. Failure is nil on success. After
// Unavailable the request is repeated until its deadline, after NotNow only where
// that makes sense. Failure.Exit is the exit status that the job should end with,
// 0 when none is suggested.
type Done struct {
	Ref      Ref
	Failure  *apierror.Error
	Reply    *podapi.PhaseReply // of a Call; set on success, and with LostRanks possibly on failure
	Barriers []podapi.Barrier   // of a PullBarriers: every barrier at which the pod ever arrived
	Silence  *podapi.Silence    // of an AskSilence, on success
	Damaged  []job.NodeID       // of a Copy: nodes in From that turned out not to have the image intact, also on success
	Spoiled  []job.Epoch        // of a Copy: other epochs whose image of the pod turned out damaged on the node that received it
	CPU      time.Duration      // of a ReadCPU
}

// Suspect reports a suspicion against a node, from gossip, a reset or timed-out connection to its lamd, or an
// operator. Repeating it is harmless.
type Suspect struct {
	Node   scheduler.NodeRef
	Source string  // "gossip", "pod-connection", ...; the first one is named in events
	AgeMS  float64 // since the last sign of life, as far as known
}

// Cleared says that a suspected node was heard again.
type Cleared struct {
	Node scheduler.NodeRef
}

// Evidence says that a boot of a node is dead as far as the source can tell: gossip's verdict "dead", an
// operator, the local cluster. Certain means that its processes cannot run any more (the local cluster killed
// them, or the node came back with a higher boot), which is a positive fence.
type Evidence struct {
	Node    scheduler.NodeRef
	Source  string
	AgeMS   float64
	Certain bool
	Final   bool // that boot will not answer again, but its ranks may still have a lease
}

// Former says that no lease of a former leader was requested within the last Age, and that former leaders
// will grant no more (scheduler.Former). Until this event, the leader must assume that such a lease began
// just before its term.
type Former struct {
	Age time.Duration
}

// Unsaved tells a new leader how long an incarnation of a job has run since the commit of Epoch, or since its
// start if that was later. Without it the checkpoint interval would restart with every term.
type Unsaved struct {
	Job         job.ID
	Incarnation job.Incarnation
	Epoch       job.Epoch // 0 for none
	For         time.Duration
}

// PodReport passes on an event of a pod's stream. The driver reads the stream
// of every pod from the beginning when it becomes leader; the conductor drops
// what it has seen (by Seq) and what belongs to older incarnations.
type PodReport struct {
	Job   job.ID
	Pod   job.PodIndex
	Node  job.NodeID
	Event podapi.Event
}

// PodGone says that the lamd of a living node found the supervisor of a pod
// gone and every process of the pod dead.
type PodGone struct {
	Job         job.ID
	Pod         job.PodIndex
	Node        job.NodeID
	Incarnation job.Incarnation // in which that supervisor was built
	Text        string
}

// RollCall lists the pods that a living node has; it comes with every request for
// leases. A pod that is missing for Config.Absence counts as gone, even if only a
// former leader heard its PodGone.
type RollCall struct {
	Node scheduler.NodeRef
	Pods []PodAt
}

// PodAt is a pod on a node; Built is the incarnation of its supervisor.
type PodAt struct {
	Job   job.ID
	Pod   job.PodIndex
	Built job.Incarnation
}

// Advanced says that Node has written, received or checked more of a pod's image: its disk does not hang.
type Advanced struct {
	Job   job.ID
	Epoch job.Epoch
	Pod   job.PodIndex
	Node  job.NodeID
}

// Working is news of the work of a pod's supervisor on Node.
type Working struct {
	Job     job.ID
	Pod     job.PodIndex
	Node    job.NodeID
	Moved   bool   // it has made progress
	Awaited string // what it waits for, if it has made none for a while
}

// VerbKind is what a user asks of a job.
type VerbKind string

// The verbs.
const (
	VerbCheckpoint VerbKind = "checkpoint"
	VerbSuspend    VerbKind = "suspend"
	VerbResume     VerbKind = "resume"
	VerbVacate     VerbKind = "vacate" // checkpoint, then end with job.ExitCheckpoint and keep the images
	VerbKill       VerbKind = "kill"   // end with Code
	VerbDrain      VerbKind = "drain"  // checkpoint, then move the ranks off drained nodes
	VerbSave       VerbKind = "save"   // checkpoint a job that is about to end, even while it yields

	verbYield VerbKind = "yield" // internal: checkpoint a job before it yields
)

// Verb is a user's request; an Answer with the same Ticket follows.
type Verb struct {
	Ticket Ticket
	Job    job.ID
	Kind   VerbKind
	Code   int    // VerbKill: exit code, e.g. 130 after Ctrl-C
	Reason string // VerbKill

	since time.Duration // when the leader received it
}

// Barrier is a pod's arrival at a PMI barrier; BarrierAnswer follows with the same
// Ticket when every pod of the job has arrived.
type Barrier struct {
	Ticket  Ticket
	Barrier podapi.Barrier
}

func (Committed) event() {}
func (Tick) event()      {}
func (Done) event()      {}
func (Suspect) event()   {}
func (Cleared) event()   {}
func (Former) event()    {}
func (Unsaved) event()   {}
func (Evidence) event()  {}
func (PodReport) event() {}
func (PodGone) event()   {}
func (RollCall) event()  {}
func (Advanced) event()  {}
func (Working) event()   {}
func (Verb) event()      {}
func (Barrier) event()   {}
