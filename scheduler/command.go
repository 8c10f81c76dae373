package scheduler

import (
	"github.com/lampause/lampause/job"
)

// Command is one entry of the log: exactly one of the pointers is set. AtMS is
// the wall clock of the proposer in Unix milliseconds, shown to people and
// never used for a decision.
type Command struct {
	AtMS int64 `json:"at_ms,omitempty"`

	Join        *Join        `json:"join,omitempty"`
	Leave       *Leave       `json:"leave,omitempty"`
	Drain       *Drain       `json:"drain,omitempty"`
	DeclareDead *DeclareDead `json:"declare_dead,omitempty"`

	Submit  *Submit  `json:"submit,omitempty"`
	Restart *Restart `json:"restart,omitempty"`
	Started *Started `json:"started,omitempty"`
	Suspend *Suspend `json:"suspend,omitempty"`
	End     *End     `json:"end,omitempty"`
	Retire  *Retire  `json:"retire,omitempty"`
	Unbind  *Unbind  `json:"unbind,omitempty"`

	BeginEpoch *BeginEpoch `json:"begin_epoch,omitempty"`
	Commit     *Commit     `json:"commit,omitempty"`
	Abandon    *Abandon    `json:"abandon,omitempty"`
	SetPace    *SetPace    `json:"set_pace,omitempty"`
	Store      *Store      `json:"store,omitempty"`
	Collect    *Collect    `json:"collect,omitempty"`
	Replicated *Replicated `json:"replicated,omitempty"`
	Damaged    *Damaged    `json:"damaged,omitempty"`

	Recover   *Recover   `json:"recover,omitempty"`
	Recovered *Recovered `json:"recovered,omitempty"`

	Note    *Note    `json:"note,omitempty"`
	Silence *Silence `json:"silence,omitempty"`
	Late    *Late    `json:"late,omitempty"`
	Stay    *Stay    `json:"stay,omitempty"`
	Object  *Object  `json:"object,omitempty"`
}

// Join adds a node, or says that its lamd started again (higher Session) or
// that the node did (higher Boot: the pods of its former boot are lost).
// Refused with StaleBoot when the log declared that boot dead; the node must
// kill its pods and join with a higher boot. Role counts only for a node that
// the log does not know; afterwards the log keeps it.
type Join struct {
	Node    job.NodeID `json:"node"`
	Addr    string     `json:"addr"`
	Boot    job.Boot   `json:"boot"`
	Session uint64     `json:"session"`
	Role    Role       `json:"role"`
	Slots   int        `json:"slots"`
	Apart   bool       `json:"apart,omitempty"` // as of Node

	Machine *job.Machine `json:"machine,omitempty"` // nil from an older lamd

	// LastJob is the highest job number that the node's image store knows: a
	// fresh log over old images must not give it out again.
	LastJob job.ID `json:"last_job,omitempty"`

	// Builds is where a fresh log begins to number the pods that are built. Clusters
	// that share a network begin at random numbers, so that no two of their pods have
	// the same hardware address.
	Builds uint64 `json:"builds,omitempty"`

	Network string `json:"network,omitempty"` // kind of the links of its pods

	Fresh bool `json:"fresh,omitempty"` // without a log: a node that has left before is a new one
}

// Leave takes a node without pods out of the view, and out of the voters; also a dead one
// that will not return, or not with its log.
type Leave struct {
	Node job.NodeID `json:"node"`
}

// Drain keeps nodes free of new ranks and images, until a Drain with Off takes them back.
// Ranks that are there leave as soon as they can; with By they have time until then. The
// leader says with Due that the time has come for nodes that are to be free by then or earlier.
// Both are the wall clock's, in ms.
type Drain struct {
	Nodes []job.NodeID `json:"nodes"`
	Off   bool         `json:"off,omitempty"`
	By    int64        `json:"by,omitempty"`
	Due   int64        `json:"due,omitempty"`
}

// DeclareDead ends lives of nodes, all at once, and in the same entry starts
// the recovery (or the end) of every job that had pods there. Lives that are
// not alive any more are passed over, so repeating it is harmless.
type DeclareDead struct {
	Nodes    []NodeRef `json:"nodes"`
	DetectMS float64   `json:"detect_ms"`        // from the last sign of life
	Source   string    `json:"source,omitempty"` // what told first
}

// Submit places and starts a job. Key identifies the request, so that a
// repeated one is answered with the same job.
type Submit struct {
	Key  string   `json:"key"`
	Spec job.Spec `json:"spec"`
}

// Restart brings an ended job back from a committed epoch, on whatever nodes
// are alive. On a cluster whose log does not know the job (a fresh one), Job
// is what the COMMITTED records of the images say: the job's id, spec, pods
// with ranks, incarnation, and one epoch with the holders found. Otherwise
// only Job.ID and Job.Life are used. A job from a shared directory has Job.ID 0, and gets a new
// number: what it had may be another job's here.
type Restart struct {
	Job   Job       `json:"job"`
	Epoch job.Epoch `json:"epoch"` // 0 = the newest

	NoSpare string `json:"no_spare,omitempty"` // replaces that of the job's Spec; "" = as it was
	Class   string `json:"class,omitempty"`    // likewise
}

// Started says that all pods of a launch run their ranks.
type Started struct {
	Job         job.ID          `json:"job"`
	Incarnation job.Incarnation `json:"incarnation"`
}

// Suspend records that the user wants a job suspended (On) or resumed.
type Suspend struct {
	Job job.ID `json:"job"`
	On  bool   `json:"on"`
}

// End ends a job. Code 0 makes it DONE, any other FAILED. Keep keeps its
// newest epoch, for Restart. Incarnation 0 fits every incarnation, and no Life every life.
type End struct {
	Job         job.ID          `json:"job"`
	Life        string          `json:"life,omitempty"`
	Incarnation job.Incarnation `json:"incarnation"`
	Code        int             `json:"code"`
	Reason      string          `json:"reason,omitempty"`
	Exits       []job.Exit      `json:"exits,omitempty"`
	Keep        bool            `json:"keep,omitempty"`
	Own         bool            `json:"own,omitempty"` // it is the program's end, or its user's wish: nothing else cut it short
}

// Retire says that the pods of an ended job are gone and its images dropped.
type Retire struct {
	Job job.ID `json:"job"`
}

// Unbind says that the mpirun of a job will not give it up any more (Spec.NoQuorum): it knows
// how the job ended, or has left it to itself.
type Unbind struct {
	Job job.ID `json:"job"`
}

// BeginEpoch gives out the next epoch number and opens a checkpoint. The number
// is used up even if the checkpoint is abandoned.
type BeginEpoch struct {
	Job         job.ID          `json:"job"`
	Incarnation job.Incarnation `json:"incarnation"`
	Term        uint64          `json:"term"`
	Attempt     uint64          `json:"attempt"`
}

// Commit makes a tentative epoch the one that recoveries return to: every image
// is durable on its holders. Refused while recovering.
type Commit struct {
	Job         job.ID             `json:"job"`
	Incarnation job.Incarnation    `json:"incarnation"`
	Epoch       job.Epoch          `json:"epoch"`
	Images      []PodImage         `json:"images"`
	SetDigest   string             `json:"set_digest"`
	StallMS     float64            `json:"stall_ms"`
	TimesMS     map[string]float64 `json:"times_ms,omitempty"`
	Copies      int64              `json:"copies,omitempty"`   // bytes of memory that copies of the ranks' take on all nodes
	Backing     string             `json:"backing,omitempty"`  // how memory was kept, and why: for the event
	Promoted    int                `json:"promoted,omitempty"` // connections on the hosts' own network: likewise
}

// SetPace sets how often a job is checkpointed that leaves it to the cluster.
type SetPace struct {
	Job job.ID `json:"job"`
	job.Pace
}

// Abandon gives up a tentative epoch. Passing says that the cause may pass by itself.
type Abandon struct {
	Job     job.ID    `json:"job"`
	Epoch   job.Epoch `json:"epoch"`
	Reason  string    `json:"reason"`
	Passing bool      `json:"passing,omitempty"`
}

// Store says what a shared directory has of a job; nil: nothing. Refused unless the log said
// Was until then, and of any life of the job but this one.
type Store struct {
	Job  job.ID  `json:"job"`
	Life string  `json:"life,omitempty"`
	Was  *Shared `json:"was,omitempty"`
	In   *Shared `json:"in,omitempty"`
}

// Collect removes the committed epochs before Before from the record, but for But; only
// then may their files be deleted. Refused while a recovery pins one of them.
type Collect struct {
	Job    job.ID    `json:"job"`
	Before job.Epoch `json:"before"`
	But    job.Epoch `json:"but,omitempty"`
}

// Replicated says that a node holds a verified copy of a pod's image.
type Replicated struct {
	Job   job.ID       `json:"job"`
	Epoch job.Epoch    `json:"epoch"`
	Pod   job.PodIndex `json:"pod"`
	Node  NodeRef      `json:"node"`
}

// Damaged says that nodes have lost their copy of an image: it is gone, or not
// what was written.
type Damaged struct {
	Job   job.ID       `json:"job"`
	Epoch job.Epoch    `json:"epoch"`
	Pod   job.PodIndex `json:"pod"`
	Nodes []job.NodeID `json:"nodes"`
}

// Recover starts a recovery for losses other than those of nodes. Pods are
// rebuilt on their own node, those also in Move on another one. Incarnation must
// be the job's present one, so that one loss starts one recovery. With WhyDrained and
// WhySpread the log itself finds the pods.
type Recover struct {
	Job         job.ID          `json:"job"`
	Incarnation job.Incarnation `json:"incarnation"`
	Pods        []job.PodIndex  `json:"pods"`
	Move        []job.PodIndex  `json:"move,omitempty"`
	Cause       string          `json:"cause"`
	Why         Why             `json:"why"`
	Damaged     *Damaged        `json:"damaged,omitempty"` // the image that the last recovery lacked; its Job is not read
}

// Why classes the reason of a Recover, for the budgets.
type Why string

// The classes.
const (
	WhyKilled Why = "killed" // a rank or pod was killed on a living node: at most maxKills between commits
	WhyCrash  Why = "crash"  // the program crashed: bounded by Spec.CrashRetries
	WhyRedo   Why = "redo"   // a recovery failed half-way, or its leader was lost

	WhyDrained Why = "drained" // pods are to leave drained nodes
	WhySpread  Why = "spread"  // pods that share a node are to have nodes of their own again
)

// Recovered says that all pods were released.
type Recovered struct {
	Job         job.ID             `json:"job"`
	Incarnation job.Incarnation    `json:"incarnation"`
	MS          map[string]float64 `json:"ms"`
	Notes       []job.Note         `json:"notes,omitempty"` // what could not be put back, for people
}

// Note records an event that changes nothing.
type Note struct {
	Event Event `json:"event"`
}

// Silence says which ranks of a job do not reach each other, "" when all do again.
type Silence struct {
	Job         job.ID          `json:"job"`
	Incarnation job.Incarnation `json:"incarnation"`
	Text        string          `json:"text,omitempty"`
}

// Stay says why ranks of a job stay on drained nodes although there is a place for them.
type Stay struct {
	Job    job.ID `json:"job"`
	Reason string `json:"reason"`
}

// Object says that a callback of a program did not do what it should after a checkpoint or a
// recovery. The job runs on.
type Object struct {
	Job    job.ID `json:"job"`
	Reason string `json:"reason"` // names the callback and the rank
}

// Late says why the checkpoint takes so long that the user has to know. It may still
// be committed.
type Late struct {
	Job    job.ID    `json:"job"`
	Epoch  job.Epoch `json:"epoch"`
	Reason string    `json:"reason"`
}
