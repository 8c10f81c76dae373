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
	Health      *Health      `json:"health,omitempty"`
	DeclareDead *DeclareDead `json:"declare_dead,omitempty"`

	Submit  *Submit  `json:"submit,omitempty"`
	Restart *Restart `json:"restart,omitempty"`
	Started *Started `json:"started,omitempty"`
	Suspend *Suspend `json:"suspend,omitempty"`
	End     *End     `json:"end,omitempty"`
	Retire  *Retire  `json:"retire,omitempty"`
	Unbind  *Unbind  `json:"unbind,omitempty"`
	Input   *Input   `json:"input,omitempty"`

	BeginEpoch *BeginEpoch `json:"begin_epoch,omitempty"`
	Commit     *Commit     `json:"commit,omitempty"`
	Abandon    *Abandon    `json:"abandon,omitempty"`
	Charge     *Charge     `json:"charge,omitempty"`
	SetPace    *SetPace    `json:"set_pace,omitempty"`
	Store      *Store      `json:"store,omitempty"`
	Collect    *Collect    `json:"collect,omitempty"`
	Replicated *Replicated `json:"replicated,omitempty"`
	Damaged    *Damaged    `json:"damaged,omitempty"`

	Recover   *Recover   `json:"recover,omitempty"`
	Recovered *Recovered `json:"recovered,omitempty"`
	Overrun   *Overrun   `json:"overrun,omitempty"`
	Off       *NodeRef   `json:"off,omitempty"` // the administrator's command has confirmed that this dead node is off

	Note    *Note    `json:"note,omitempty"`
	Silence *Silence `json:"silence,omitempty"`
	Backlog *Backlog `json:"backlog,omitempty"`
	Late    *Late    `json:"late,omitempty"`
	Stay    *Stay    `json:"stay,omitempty"`
	Object  *Object  `json:"object,omitempty"`
	Warn    *Warn    `json:"warn,omitempty"`

	ReportLoss *ReportLoss `json:"report_loss,omitempty"`
}

// Join adds a node, or reports a restart of its lamd (higher Session) or of the node itself (higher Boot: the
// pods of its former boot are lost). It is refused with StaleBoot when the log declared that boot dead; the
// node must then kill its pods and join with a higher boot. Role counts only for a node that the log does not
// know; afterwards the log keeps it.
type Join struct {
	Node    job.NodeID `json:"node"`
	Addr    string     `json:"addr"`
	Boot    job.Boot   `json:"boot"`
	Session uint64     `json:"session"`
	Role    Role       `json:"role"`
	Slots   int        `json:"slots"`

	Machine   *job.Machine       `json:"machine,omitempty"`   // nil in the logs of earlier releases
	Addresses *job.NodeAddresses `json:"addresses,omitempty"` // likewise

	// LastJob is the highest job number in the node's image store. A fresh log that starts with old images
	// must not reuse it.
	LastJob job.ID `json:"last_job,omitempty"`

	// Builds is where a fresh log begins to number the pods that are built. Clusters
	// that share a network begin at random numbers, so that no two of their pods have
	// the same hardware address.
	Builds uint64 `json:"builds,omitempty"`

	Network string `json:"network,omitempty"` // job.NetworkHost, except in the logs of releases up to 0.5

	Fresh bool `json:"fresh,omitempty"` // the node has no log: if it left earlier, it joins as a new node

	// Unsettled are pods of the node's former boots whose ranks may have run after they were replaced,
	// and that left no report of it.
	Unsettled []UnsettledPod `json:"unsettled,omitempty"`
}

// UnsettledPod is an entry of Join.Unsettled. A node may repeat it in every later Join, so it says nothing
// about pods that were given to later boots.
type UnsettledPod struct {
	job.PodID
	Boot job.Boot `json:"boot,omitempty"` // of the node when the pod ended; 0 in the logs of earlier releases
}

// Leave removes a node without pods from the view and from the voters. It also removes a dead node that will
// not return, or will return without its log.
type Leave struct {
	Node job.NodeID `json:"node"`
}

// Drain keeps new ranks and images off nodes, until a Drain with Off cancels it. Ranks on these nodes leave
// as soon as they can; By gives them a deadline. The leader sets Due to announce that time is up for nodes
// whose deadline is Due or earlier. Both are wall-clock times in ms.
type Drain struct {
	Nodes []job.NodeID `json:"nodes"`
	Off   bool         `json:"off,omitempty"`
	By    int64        `json:"by,omitempty"`
	Due   int64        `json:"due,omitempty"`
}

// DeclareDead declares boots of nodes dead, all at once, and in the same entry starts the recovery (or the
// end) of every job that had pods there. Boots that are no longer alive are skipped, so the command is
// idempotent.
type DeclareDead struct {
	Nodes    []NodeRef `json:"nodes"`
	DetectMS float64   `json:"detect_ms"`        // from the last sign of life
	Source   string    `json:"source,omitempty"` // the source that reported it first
}

// Submit places and starts a job. Key identifies the request, so that a
// repeated one is answered with the same job.
type Submit struct {
	Key  string   `json:"key"`
	Spec job.Spec `json:"spec"`

	// FromStart lets a loss before the first checkpoint start the job again. Entries of earlier releases lack
	// it, so their logs replay to the state that they had.
	FromStart bool `json:"from_start,omitempty"`
}

// Restart brings an ended job back from a committed epoch, on whatever nodes are alive. If the log does not
// know the job (a fresh cluster), Job holds the contents of the images' COMMITTED records: the job's id,
// spec, pods with ranks, incarnation, and one epoch with the holders found. Otherwise only Job.ID and
// Job.Life are used. A job from a shared directory has Job.ID 0 and gets a new number, because its old number
// may belong to another job here.
type Restart struct {
	Job   Job       `json:"job"`
	Epoch job.Epoch `json:"epoch"` // 0 = the newest

	NoSpare string `json:"no_spare,omitempty"` // replaces that of the job's Spec; "" = as it was
	Class   string `json:"class,omitempty"`    // likewise

	OnConflict  job.OnConflict `json:"on_conflict,omitempty"`
	OldPrograms []string       `json:"old_programs,omitempty"` // replaces that of the job's Spec
	FilesExempt []string       `json:"files_exempt,omitempty"` // are added to those of its Spec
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

// End ends a job. Code 0 makes it DONE, any other FAILED. Keep keeps its newest epoch, for Restart.
// Incarnation 0 matches every incarnation, and an empty Life every life.
type End struct {
	Job         job.ID          `json:"job"`
	Life        string          `json:"life,omitempty"`
	Incarnation job.Incarnation `json:"incarnation"`
	Code        int             `json:"code"`
	Reason      string          `json:"reason,omitempty"`
	Exits       []job.Exit      `json:"exits,omitempty"`
	Keep        bool            `json:"keep,omitempty"`
	Own         bool            `json:"own,omitempty"`      // the program ended by itself or at its user's request, and for no other cause
	NoSpace     bool            `json:"no_space,omitempty"` // a disk was too full to roll its files back
	Notes       []job.Note      `json:"notes,omitempty"`    // findings that came with the exits
}

// Retire says that the pods of an ended job are gone and its images dropped.
type Retire struct {
	Job job.ID `json:"job"`
}

// Unbind says that the mpirun of a job will no longer give the job up (Spec.NoQuorum): it has learned how the
// job ended, or has detached from it.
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
	Copies      int64              `json:"copies,omitempty"`  // bytes taken by copies of the ranks' memory, on all nodes
	Backing     string             `json:"backing,omitempty"` // how memory was kept, and why: for the event
}

// SetPace sets the checkpoint interval of a job that lets the cluster choose it.
type SetPace struct {
	Job job.ID `json:"job"`
	job.Pace
}

// Abandon gives up a tentative epoch. Passing says that the cause may be transient.
type Abandon struct {
	Job     job.ID    `json:"job"`
	Epoch   job.Epoch `json:"epoch"`
	Reason  string    `json:"reason"`
	Passing bool      `json:"passing,omitempty"`
	Live    bool      `json:"live,omitempty"` // it was the epoch of a move, so the job has missed no checkpoint
}

// Store records what a shared directory holds of a job; nil means nothing. It is a compare-and-swap: it is
// refused unless the log's current value is Was and Life is the job's current life.
type Store struct {
	Job  job.ID  `json:"job"`
	Life string  `json:"life,omitempty"`
	Was  *Shared `json:"was,omitempty"`
	In   *Shared `json:"in,omitempty"`
}

// Collect removes the committed epochs before Before from the record, except for But; only then may their
// files be deleted. It is refused while a recovery pins one of them.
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

// Damaged says that nodes have lost their copy of an image: it is missing or corrupt.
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
	Live        *Live           `json:"live,omitempty"`    // with WhyDrained: nobody goes back
}

// Why classifies the reason of a Recover, for the retry budgets.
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
	Wrote       bool               `json:"wrote,omitempty"` // the journals know of files that ranks write
}

// Overrun passes on the report of ranks that ran after they were replaced. It begins a recovery if one
// can undo that.
type Overrun struct {
	Job         job.ID          `json:"job"`
	Incarnation job.Incarnation `json:"incarnation"`
	Report      job.Overrun     `json:"report"`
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

// Stay says why ranks of a job remain on drained nodes although other nodes have room for them.
type Stay struct {
	Job    job.ID `json:"job"`
	Reason string `json:"reason"`
}

// Warn passes on a pod's warning to the user of a job, unless it is a repeat or one too many.
type Warn struct {
	Job  job.ID     `json:"job"`
	Node job.NodeID `json:"node"`
	Text string     `json:"text"`
}

// Object reports that a program's callback failed after a checkpoint or a recovery. The job keeps running.
type Object struct {
	Job    job.ID `json:"job"`
	Reason string `json:"reason"` // names the callback and the rank
}

// Late tells the user why a checkpoint is taking unusually long. The checkpoint may still be committed.
type Late struct {
	Job    job.ID    `json:"job"`
	Epoch  job.Epoch `json:"epoch"`
	Reason string    `json:"reason"`
}
