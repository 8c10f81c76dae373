package scheduler

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/lampause/lampause/job"
)

// State is the replicated state after the entry Index. It is immutable: Step
// copies what it changes. The zero value is the state of a new cluster.
type State struct {
	Index   uint64              `json:"index"` // raft index of the last applied command
	View    job.ViewID          `json:"view"`  // number of the agreed list of members
	Nodes   map[job.NodeID]Node `json:"nodes"`
	Jobs    map[job.ID]*Job     `json:"jobs"`
	LastJob job.ID              `json:"last_job"` // newest id given, never used again
	// LastBuild numbers the pods that were built, see nextMAC. It begins at Join.Builds.
	LastBuild uint64            `json:"last_build,omitempty"`
	Events    []Event           `json:"events"`   // the newest maxEvents, ascending Seq
	LastSeq   uint64            `json:"last_seq"` // Seq of the newest event
	Keys      map[string]job.ID `json:"keys"`     // Submit.Key of the jobs still known

	HealthIgnored bool `json:"health_ignored,omitempty"` // most nodes fail their health checks, and none is drained for it
}

// NodeState is the state of a node according to the log.
type NodeState string

// The states of a node. Suspicion is not a state here: gossip suggests, the
// log decides.
const (
	Alive NodeState = "alive"
	Dead  NodeState = "dead" // declared by the log; returns only with a higher boot
	Left  NodeState = "left" // left on request, when it had no pods; returns like a dead node, or as a new one
)

// Role says whether a node gets ranks at launch.
type Role string

// The roles of a node. A spare that takes over lost pods becomes a compute
// node, and the node that it replaced becomes a spare when it returns.
const (
	Compute Role = "compute"
	Spare   Role = "spare"
)

// Node is a member of the cluster, past or present.
type Node struct {
	ID      job.NodeID `json:"id"`
	Addr    string     `json:"addr"` // IP of the node
	Boot    job.Boot   `json:"boot"`
	Session uint64     `json:"session"` // rises at every start of lamd
	Role    Role       `json:"role"`
	Slots   int        `json:"slots"`
	State   NodeState  `json:"state"`
	Drained bool       `json:"drained,omitempty"` // gets nothing new, see Drain
	FreeBy  int64      `json:"free_by,omitempty"` // of a drained node: Drain.By, 0 once its ranks have to leave

	Unhealthy string `json:"unhealthy,omitempty"` // see Health
	Unchecked string `json:"unchecked,omitempty"` // likewise
	Mending   bool   `json:"mending,omitempty"`   // likewise
	ByHealth  bool   `json:"by_health,omitempty"` // it is drained only because it is unhealthy

	Machine *job.Machine `json:"machine,omitempty"` // what it offers to programs; nil = not known
	Network string       `json:"network,omitempty"` // "host"

	Addresses *job.NodeAddresses `json:"addresses,omitempty"` // nil = not known
}

// NodeRef names one life of a node.
type NodeRef struct {
	Node job.NodeID `json:"node"`
	Boot job.Boot   `json:"boot"`
}

// Job is everything agreed about one job. Records of ended jobs are kept until
// maxEnded newer ones have ended.
type Job struct {
	ID          job.ID          `json:"id"`
	Born        job.ID          `json:"born,omitempty"` // its original number, if different: the addresses and names of its pods contain it
	Key         string          `json:"key,omitempty"`  // of the submission; the same in every cluster that the job moves to
	Life        string          `json:"life,omitempty"` // distinguishes this run from those before and after a restart, in any cluster
	Spec        job.Spec        `json:"spec"`
	State       job.State       `json:"state"` // STARTING RUNNING RECOVERING DONE FAILED; see Shown
	Incarnation job.Incarnation `json:"incarnation"`
	Pods        []Pod           `json:"pods"` // index = PodIndex
	Suspended   bool            `json:"suspended,omitempty"`
	YieldsTo    job.ID          `json:"yields_to,omitempty"` // the urgent job that has its processors, 0 = none

	LastEpoch job.Epoch       `json:"last_epoch"`     // newest number given, also to abandoned checkpoints
	Tentative *TentativeEpoch `json:"open,omitempty"` // the checkpoint under way
	Epochs    []Epoch         `json:"epochs"`         // committed and not collected, ascending
	Shared    *Shared         `json:"shared,omitempty"`
	FromStart bool            `json:"from_start,omitempty"` // see Submit
	Input     *Input          `json:"input,omitempty"`      // nil: none has come while it could start again

	Pace *job.Pace `json:"pace,omitempty"` // of its checkpoints, nil as long as it is Spec.CkptInterval
	Cost Cost      `json:"cost,omitzero"`

	Recovery   *Recovery `json:"recovery,omitempty"`  // set exactly while State is RECOVERING
	Recoveries int       `json:"recoveries"`          // completed ones
	Restarts   int       `json:"restarts,omitempty"`  // those of them that resumed the job after it had ended
	Moves      int       `json:"moves,omitempty"`     // those of them that took no rank back, see Live
	Bills      []Bill    `json:"bills"`               // of the newest maxBills recoveries
	Kills      int       `json:"kills"`               // recoveries since the newest commit that one pod alone caused
	Crashes    int       `json:"crashes"`             // crash retries used
	Failed     job.Epoch `json:"failed,omitempty"`    // the newest epoch after which the program failed by itself
	FellBack   job.Epoch `json:"fell_back,omitempty"` // the epoch it continued from when such an epoch was given up
	Undone     []string  `json:"undone,omitempty"`    // the IDs of the overruns for which it went back

	Replaced []Replaced `json:"replaced,omitempty"` // its pods on nodes that were declared dead, if its files go back with it
	Wrote    bool       `json:"wrote,omitempty"`    // a recovery found that its ranks write such files

	JournalLoss job.JournalLoss `json:"journal_loss,omitzero"` // the newest; a later epoch makes it harmless

	Unprotected string     `json:"unprotected,omitempty"` // why the newest checkpoint failed, "" when it did not
	Missed      int        `json:"missed,omitempty"`      // checkpoints that failed since the newest commit
	Passing     bool       `json:"passing,omitempty"`     // each of these had a cause that may be transient
	Silent      string     `json:"silent,omitempty"`      // which ranks do not reach each other, "" when all do
	Backlogs    []Backlog  `json:"backlogs,omitempty"`    // those that are full; replaced, never changed
	Stays       string     `json:"stays,omitempty"`       // see Stay; since the last Drain of one of its nodes
	Notes       []job.Note `json:"notes,omitempty"`       // what recoveries could not put back, see WorstNotes
	Warnings    []string   `json:"warnings,omitempty"`    // see Warn; oldest first
	ExitCode    *int       `json:"exit_code,omitempty"`   // set when the job ended
	Reason      string     `json:"reason,omitempty"`      // why it ended, when not by itself
	Exits       []job.Exit `json:"exits,omitempty"`
	Own         bool       `json:"own,omitempty"`         // see End.Own
	NoSpace     bool       `json:"no_space,omitempty"`    // see End.NoSpace
	KeepImages  bool       `json:"keep_images,omitempty"` // ended, and can be restarted
	Unheard     bool       `json:"unheard,omitempty"`     // ... which is of use only if its mpirun does not learn how it ended
	Retired     bool       `json:"retired,omitempty"`     // ended, its pods are gone and its images dropped unless kept

	// SubmittedMS and EndedMS are times of the leader's wall clock, for people only; 0 = not known, not yet.
	SubmittedMS int64 `json:"submitted_ms,omitempty"`
	EndedMS     int64 `json:"ended_ms,omitempty"`
}

// Pod is where a pod of a job is and what it is called.
type Pod struct {
	Index    job.PodIndex    `json:"pod"`
	Node     job.NodeID      `json:"node"` // "" while a recovery waits for a spare
	Boot     job.Boot        `json:"boot"` // of Node, when the pod was put there
	Ranks    []job.Rank      `json:"ranks"`
	Slots    int             `json:"slots,omitempty"` // see job.PodPlacement, also for Room
	Room     int             `json:"room,omitempty"`
	IP       netip.Addr      `json:"ip"`
	MAC      string          `json:"mac"`
	Hostname string          `json:"hostname"`
	Built    job.Incarnation `json:"built"`              // in which the pod was last built
	Intended job.NodeID      `json:"intended,omitempty"` // the spare meant for it, first target of its replicas
}

// processes is how many slots of a node the pod takes.
func (p *Pod) processes() int { return max(len(p.Ranks), p.Slots) }

// TentativeEpoch is a checkpoint under way. Term and Attempt name the attempt of the
// leader that opened it.
type TentativeEpoch struct {
	Epoch   job.Epoch `json:"epoch"`
	Term    uint64    `json:"term"`
	Attempt uint64    `json:"attempt"`
}

// Epoch is a committed checkpoint.
type Epoch struct {
	Epoch       job.Epoch          `json:"epoch"`
	Incarnation job.Incarnation    `json:"incarnation"` // in which it was taken
	Attempt     uint64             `json:"attempt"`     // in which it was taken
	Index       uint64             `json:"index"`       // raft index of the commit
	AtMS        int64              `json:"at_ms"`       // wall clock of the leader, for people only
	SetDigest   string             `json:"set_digest"`  // over the digests of all pods' images
	Images      []PodImage         `json:"images"`      // index = PodIndex
	Bytes       int64              `json:"bytes"`
	StallMS     float64            `json:"stall_ms"`
	TimesMS     map[string]float64 `json:"times_ms,omitempty"`
	Copies      int64              `json:"copies,omitempty"` // bytes taken by copies of the ranks' memory at that time
}

// NewBytes returns how many bytes of the images were written for this epoch, 0
// when not known. The rest of Bytes is in files shared with earlier epochs.
func (e *Epoch) NewBytes() (n int64) {
	for _, im := range e.Images {
		n += im.Written.NewBytes
	}
	return n
}

// PodImage is the stored state of one pod at an epoch and who holds it.
type PodImage struct {
	Pod     job.PodIndex `json:"pod"`
	Written job.Written  `json:"written"`
	Bytes   int64        `json:"bytes"`
	Holders []job.NodeID `json:"holders"`           // living nodes, and shared directories; a declared death removes one
	Machine *job.Machine `json:"machine,omitempty"` // where the image was taken; nil = not known
}

// Recovery is an agreed return to Epoch. It is replaced by another one, of a
// higher incarnation and with all losses so far, when something else fails
// before it is done.
type Recovery struct {
	Incarnation job.Incarnation `json:"incarnation"` // equals the job's
	Epoch       job.Epoch       `json:"epoch"`       // pinned: not collected before the recovery is done. 0: the job starts again
	Lost        []LostPod       `json:"lost"`        // pods to be rebuilt, ascending
	Old         []OldPod        `json:"old"`         // former builds of them, to be fenced before the release
	Waiting     bool            `json:"waiting"`     // some lost pod has no node yet
	Cause       string          `json:"cause"`       // for people
	Tries       int             `json:"tries"`       // recoveries begun since the job last ran
	DetectMS    float64         `json:"detect_ms"`
	Skipped     job.Epoch       `json:"skipped,omitempty"`   // newest committed epoch that had to be given up, 0 = none
	Cures       []job.Note      `json:"cures,omitempty"`     // overruns without a stored report; they stand if a file does not go back
	Doubts      []job.Overrun   `json:"doubts,omitempty"`    // such overruns without a cure; they stand if the job turns out to write files
	Launching   bool            `json:"launching,omitempty"` // the job has never been RUNNING, so its files may have no journal yet

	OnConflict job.OnConflict `json:"on_conflict,omitempty"` // of a restart
	Live       job.Epoch      `json:"live,omitempty"`        // of a move: the epoch that the job goes on from instead, see Live
	Unharmed   []job.PodIndex `json:"unharmed,omitempty"`    // see Bill
}

// LostPod is a pod that a recovery rebuilds.
type LostPod struct {
	Pod  job.PodIndex `json:"pod"`
	From job.NodeID   `json:"from"` // where it was when the job last ran
	To   job.NodeID   `json:"to"`   // "" while waiting; From when rebuilt in place
}

// OldPod is a place where a former build of a lost pod may still exist. Before the release every such build
// must be known dead: either the lamd of that boot of the node has killed it, or the node is fenced.
type OldPod struct {
	Pod   job.PodIndex `json:"pod"`
	Place NodeRef      `json:"place"`
}

// Bill is what a recovery cost, in milliseconds by phase: detect agree fence
// stop rollback restore rewire refill total lost_work.
type Bill struct {
	Incarnation job.Incarnation    `json:"incarnation"`
	Epoch       job.Epoch          `json:"epoch"`
	Pods        []job.PodIndex     `json:"pods"` // that were rebuilt: each went from its node in Lost to that in Spares
	Lost        []job.NodeID       `json:"lost"`
	Spares      []job.NodeID       `json:"spares"`
	MS          map[string]float64 `json:"ms"`
	Skipped     job.Epoch          `json:"skipped,omitempty"` // newer epoch of which no intact image was left
	Cause       string             `json:"cause,omitempty"`
	AtMS        int64              `json:"at_ms,omitempty"` // wall clock of the leader at its end, for people only

	Live     bool           `json:"live,omitempty"`     // it was a move: no rank went back, and Epoch is no checkpoint
	Unharmed []job.PodIndex `json:"unharmed,omitempty"` // those of Pods that were not lost: they left a drained or shared node, or could not go back in place
}

// Event is something that happened, as data. See docs/events.md for names.
type Event struct {
	Seq   uint64         `json:"seq"`
	AtMS  int64          `json:"at_ms"` // wall clock of the proposer, for people only
	Name  string         `json:"event"`
	Job   job.ID         `json:"job,omitempty"`
	Epoch job.Epoch      `json:"epoch,omitempty"`
	Node  job.NodeID     `json:"node,omitempty"`
	Data  map[string]any `json:"data,omitempty"`
}

// Bounds of what the state remembers.
const (
	maxEvents = 1024
	maxEnded  = 64
	maxBills  = 32
	maxTries  = 8 // recoveries begun in a row before the job is stopped
	maxKills  = 5 // in-place recoveries between two commits
)

// Shown returns the state of a job as `lam jobs` shows it.
func (j *Job) Shown() job.State {
	switch {
	case j.State != job.Running:
		return j.State
	case j.Suspended || j.YieldsTo != 0:
		return job.Suspended
	case j.Tentative != nil:
		return job.Checkpointing
	}
	return job.Running
}

// Interval returns the time between checkpoints, 0 for none.
func (j *Job) Interval() time.Duration {
	if j.Pace != nil {
		return j.Pace.Every
	}
	return j.Spec.CkptInterval
}

// Newest returns the newest committed epoch, nil when there is none.
func (j *Job) Newest() *Epoch {
	if len(j.Epochs) == 0 {
		return nil
	}
	return &j.Epochs[len(j.Epochs)-1]
}

// Whole returns the newest committed epoch of which every image has a holder,
// nil when there is none.
func (j *Job) Whole() *Epoch {
	for i := len(j.Epochs) - 1; i >= 0; i-- {
		if j.Epochs[i].whole() {
			return &j.Epochs[i]
		}
	}
	return nil
}

func (e *Epoch) whole() bool {
	return !slices.ContainsFunc(e.Images, func(im PodImage) bool { return len(im.Holders) == 0 })
}

// Find returns the committed epoch e, nil when there is none of that number.
func (j *Job) Find(e job.Epoch) *Epoch {
	for i := range j.Epochs {
		if j.Epochs[i].Epoch == e {
			return &j.Epochs[i]
		}
	}
	return nil
}

// Placement returns where the pods are. Pods without a node are included.
func (j *Job) Placement() []job.PodPlacement {
	out := make([]job.PodPlacement, len(j.Pods))
	for i, p := range j.Pods {
		out[i] = job.PodPlacement{Pod: p.Index, Node: p.Node, Ranks: slices.Clone(p.Ranks), Slots: p.Slots, Room: p.Room}
	}
	return out
}

// Book returns the address book of all pods of a job.
func (s *State) Book(j *Job) []job.PodAddress {
	out := make([]job.PodAddress, len(j.Pods))
	for i, p := range j.Pods {
		host, _ := netip.ParseAddr(s.Nodes[p.Node].Addr) // no address for a pod without a node
		out[i] = job.PodAddress{Pod: p.Index, IP: p.IP, MAC: p.MAC, Hostname: p.Hostname, Host: host}
	}
	return out
}

// copiesMin is how many nodes must hold an image for it to survive the loss of any one node.
const copiesMin = 2

// Protected says how safe a job is: "NO" without a committed epoch, "AT_RISK"
// when some image has fewer living holders than asked for, or a single one, or ranks do
// not reach each other, or its files cannot be rolled back, otherwise "YES".
func (s *State) Protected(j *Job) string {
	e := j.Newest()
	if e == nil {
		return "NO"
	}
	if j.Silent != "" || j.FilesAtRisk() != "" {
		return "AT_RISK"
	}
	for _, im := range e.Images {
		if len(nodesOf(im.Holders)) < max(j.Spec.Replicas, copiesMin) {
			return "AT_RISK"
		}
	}
	return "YES"
}

// LostPods returns the indices of the pods that r rebuilds.
func (r *Recovery) LostPods() []job.PodIndex {
	out := make([]job.PodIndex, len(r.Lost))
	for i, l := range r.Lost {
		out[i] = l.Pod
	}
	return out
}

// lostNodes returns where the pods that r rebuilds were, in the order of LostPods.
func (r *Recovery) lostNodes() []job.NodeID {
	out := make([]job.NodeID, len(r.Lost))
	for i, l := range r.Lost {
		out[i] = l.From
	}
	return out
}

// IsLost reports whether r rebuilds pod p.
func (r *Recovery) IsLost(p job.PodIndex) bool {
	return slices.ContainsFunc(r.Lost, func(l LostPod) bool { return l.Pod == p })
}

// AliveNodes returns the living nodes in the order of their names, n2 before n10.
func (s *State) AliveNodes() []Node {
	var out []Node
	for _, n := range s.Nodes {
		if n.State == Alive {
			out = append(out, n)
		}
	}
	slices.SortFunc(out, func(a, b Node) int { return compareNames(string(a.ID), string(b.ID)) })
	return out
}

// IsAlive reports whether that boot of a node is alive according to the log.
func (s *State) IsAlive(r NodeRef) bool {
	n, ok := s.Nodes[r.Node]
	return ok && n.State == Alive && n.Boot == r.Boot
}

// JobIDs returns the ids of all known jobs, ascending.
func (s *State) JobIDs() []job.ID { return slices.Sorted(maps.Keys(s.Jobs)) }

// causeRestart is the cause of a recovery that resumes an ended job.
const causeRestart = "restart"

// IsRestart reports whether the job was resumed after it had ended, and not after a failure.
func (b Bill) IsRestart() bool { return b.Cause == causeRestart }
