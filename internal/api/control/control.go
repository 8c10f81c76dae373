// Package control is the protocol between the command line (lam, mpirun) and
// lamd: HTTP/1.1 with JSON over the unix socket RUNTIME_DIR/NODE/lamd.sock.
// docs/api.md has its paths and what they promise; its lists of fields are made from the types and
// comments here, so these are written for people who do not read the source.
//
// A lamd that is not the leader passes requests on to it. Lists are arrays, streams are
// JSON lines. The last line of a stream is a StreamEnd: one that stops without it was cut,
// and goes on at another lamd. While a stream has nothing to say, and while a client waits
// for the end of a job, a Beat comes.
//
// The answer to stdin comes once the bytes are taken, which is how a slow reader slows
// mpirun down, or after a while without them; a repeated offset is answered as the first was.
//
// Errors are those of package apierror.
package control

import (
	"fmt"
	"time"

	"github.com/lampause/lampause/job"
)

// Socket is the name of lamd's unix socket inside its runtime directory.
const Socket = "lamd.sock"

// Beat is the time between signs of life of a lamd in an answer that takes long.
// They are empty lines, which mean nothing in JSON.
const Beat = time.Second

// StreamEnd is the last line of a stream, and of nothing else. Lost names output that
// belongs to the stream and is lost for good.
type StreamEnd struct {
	End  bool   `json:"end,omitempty"`
	Lost string `json:"lost,omitempty"`
}

// Node is a line of `lam nodes`.
type Node struct {
	Node    job.NodeID   `json:"node"`
	Addr    string       `json:"addr"`
	State   string       `json:"state"` // alive suspect dead left
	Role    string       `json:"role"`  // compute spare
	Slots   int          `json:"slots"`
	Sockets int          `json:"sockets,omitempty"` // 0: not known
	Limits  job.Limits   `json:"limits,omitempty"`  // the most that ranks can have
	PIDMax  int          `json:"pid_max,omitempty"` // of its kernel; 0: not known
	RDMA    []string     `json:"rdma,omitempty"`    // links by which programs could talk without TCP; ranks need --fabric
	TCP     job.Speed    `json:"tcp,omitzero"`      // between the hosts, as measured when they were booted
	Network string       `json:"network,omitempty"` // always "host"
	Ranks   []string     `json:"ranks"`             // "JOB:RANK"
	Jobs    []job.ID     `json:"job"`
	Boot    job.Boot     `json:"boot"`
	Raft    string       `json:"raft"`            // leader voter nonvoter, empty when not known
	Unfit   []job.Misfit `json:"unfit,omitempty"` // of a spare: living compute nodes that it cannot replace
	Drained bool         `json:"drained,omitempty"`
	FreeBy  time.Time    `json:"free_by,omitzero"` // when the ranks of a drained node will have left it
	Old     bool         `json:"old,omitempty"`    // set by the client: nobody leads, this is what one lamd knew last

	Unhealthy string `json:"unhealthy,omitempty"` // why it fails its health check
	Unchecked string `json:"unchecked,omitempty"` // why that check cannot be run
}

// Job is a line of `lam jobs`.
type Job struct {
	Job        job.ID             `json:"job"`
	Name       string             `json:"name"`
	State      job.State          `json:"state"`
	Ranks      int                `json:"ranks"`
	Nodes      []job.NodeID       `json:"nodes"`
	Epoch      job.Epoch          `json:"epoch"`              // newest committed, 0 = none
	Recoveries int                `json:"recoveries"`         // restarts and moves included
	Restarts   int                `json:"restarts,omitempty"` // after it was stopped, as for a requeue
	Moves      int                `json:"moves,omitempty"`    // live migrations: no rank went back
	Moving     bool               `json:"moving,omitempty"`   // it is RECOVERING for a live migration
	Placement  []job.PodPlacement `json:"placement"`          // where its pods are
	ExitCode   *int               `json:"exit_code"`          // nil until the job ended
	Protected  string             `json:"protected"`          // YES, NO, AT_RISK
	Exposed    string             `json:"exposed,omitempty"`  // why no checkpoint succeeds, for a while or at all
	Blocked    string             `json:"blocked,omitempty"`  // says that its ranks wait for a reader of their output
	Old        bool               `json:"old,omitempty"`      // as in Node

	// Submitted and Ended are times of the leader's wall clock, for people only. Zero: not known, and
	// not yet.
	Submitted time.Time `json:"submitted,omitzero"`
	Ended     time.Time `json:"ended,omitzero"`

	NoSpace     bool   `json:"no_space,omitempty"`      // it ended as a disk was too full to roll its files back
	FilesAtRisk string `json:"files_at_risk,omitempty"` // why its files cannot be rolled back to Epoch

	CostMS      float64   `json:"cost_ms,omitempty"`       // run time lost to the checkpoint of CostEpoch, as estimated
	CostEpoch   job.Epoch `json:"cost_epoch,omitempty"`    // the newest that was measured, shortly after its commit
	TotalCostMS float64   `json:"total_cost_ms,omitempty"` // run time lost to all its checkpoints in this cluster
}

// JobDetail is `lam job J`.
type JobDetail struct {
	Job
	Spec        job.Spec         `json:"spec"`
	Key         string           `json:"key,omitempty"`  // of its submission; the same after every restart
	Pace        *job.Pace        `json:"pace,omitempty"` // of its checkpoints, where it is not the one of Spec
	Incarnation job.Incarnation  `json:"incarnation"`
	Book        []job.PodAddress `json:"book"`   // the addresses of its pods
	Epochs      []EpochInfo      `json:"epochs"` // its committed checkpoints
	Stored      *Stored          `json:"stored,omitempty"`
	Bills       []Bill           `json:"bills"`
	Reason      string           `json:"reason,omitempty"` // why it failed or is unprotected
	Exits       []job.Exit       `json:"exits,omitempty"`
	Own         bool             `json:"own,omitempty"`          // the end is the program's, or its user's wish: nothing else cut it short
	Notes       []string         `json:"notes,omitempty"`        // what recoveries could not put back, worst first
	Callbacks   []string         `json:"callbacks,omitempty"`    // those of the notes that are about callbacks which failed
	YieldsTo    job.ID           `json:"yields_to,omitempty"`    // the urgent job for which its ranks stand still
	SharedNodes []job.NodeID     `json:"shared_nodes,omitempty"` // where ranks take processors from each other, as there was no spare
}

// Stored is what a shared directory has of a job.
type Stored struct {
	Dir    string      `json:"dir"`
	Epochs []job.Epoch `json:"epochs"`
}

// EpochInfo describes a committed epoch.
type EpochInfo struct {
	Epoch    job.Epoch               `json:"epoch"`
	Bytes    int64                   `json:"bytes"`
	NewBytes int64                   `json:"new_bytes"` // of Bytes: written for this epoch, not shared with earlier ones
	StallMS  float64                 `json:"stall_ms"`
	Copies   int64                   `json:"copies"`   // bytes that copies of the ranks' memory took then, on all nodes
	Time     time.Time               `json:"time"`     // of the leader's wall clock, for people only
	Replicas map[string][]job.NodeID `json:"replicas"` // pod index -> holders
}

// Bill is what one recovery cost, in milliseconds.
type Bill struct {
	Incarnation job.Incarnation    `json:"incarnation"` // that it started
	Epoch       job.Epoch          `json:"epoch"`
	Pods        []job.PodIndex     `json:"pods"` // that were rebuilt: each went from its node in Lost to that in Spares
	Lost        []job.NodeID       `json:"lost"`
	Spares      []job.NodeID       `json:"spares"`
	MS          map[string]float64 `json:"ms"`                // the durations of the event recovery.done, without _ms
	Skipped     job.Epoch          `json:"skipped,omitempty"` // newer epoch of which no intact image was left
	Cause       string             `json:"cause,omitempty"`
	AtMS        int64              `json:"at_ms,omitempty"` // end of the recovery, Unix time by the leader's wall clock, for people only

	Live     bool           `json:"live,omitempty"`     // it was a move: no rank went back, and its epoch is no checkpoint
	Unharmed []job.PodIndex `json:"unharmed,omitempty"` // rebuilt pods that were not lost: they left a drained or shared node, or could not go back in place
}

// Submitted answers a submission, and a restart. Printed is how much the ranks of a
// restarted job had printed at the epoch that they go on from, as RANK.FD:OFFSET,...
// Unread, in the same form, is how many of these bytes no client had acknowledged by then.
// Normal says why one that was urgent goes on as a normal one.
type Submitted struct {
	Job     job.ID `json:"job"`
	Printed string `json:"printed,omitempty"`
	Unread  string `json:"unread,omitempty"`
	Normal  string `json:"normal,omitempty"`
}

// Checkpointed answers a checkpoint request once the epoch is committed.
type Checkpointed struct {
	Epoch   job.Epoch `json:"epoch"`
	Bytes   int64     `json:"bytes"`
	StallMS float64   `json:"stall_ms"`
	TookMS  float64   `json:"took_ms,omitempty"` // in all; only of batch jobs

	Dir    string `json:"dir,omitempty"`    // the shared directory that has it, too
	Stored int64  `json:"stored,omitempty"` // bytes that were written there, or by a batch job; the rest was there already
}

// String says in a few words what a checkpoint without a Dir has brought.
func (c Checkpointed) String() string {
	return fmt.Sprintf("epoch %d committed, %s, stall %.1f ms", c.Epoch, job.SizeText(c.Bytes), c.StallMS)
}

// StdinTaken answers bytes sent to stdin: everything below Offset was taken. The
// sender goes on from there, also after a lost connection. Offset may be lower
// than in an earlier answer: a rank that was rebuilt from a checkpoint wants
// again what came after that. No recovery goes back below Safe, so that the
// sender may forget those bytes; SafeEOF says the same of the end of the input.
type StdinTaken struct {
	Offset  int64 `json:"offset"`
	Safe    int64 `json:"safe"`
	SafeEOF bool  `json:"safe_eof,omitempty"`

	// CompleteIn is set before the first checkpoint, when all input has arrived in that incarnation. The
	// checkpoint will hold it, unless the job starts again before.
	CompleteIn job.Incarnation `json:"complete_in,omitempty"`
}

// Ended answers /wait.
type Ended struct {
	ExitCode int    `json:"exit_code"`
	Message  string `json:"message,omitempty"` // one line for stderr when the end was not the program's own
	Summary  string `json:"summary,omitempty"` // one line after recoveries
	// Notes are lines about what recoveries could not put back, worst first.
	Notes []string `json:"notes,omitempty"`

	Warnings []string `json:"warnings,omitempty"` // about its ranks, oldest first
}

// Event is a line of `lam events`. Data holds the fields named in
// docs/events.md; times there end in _ms.
type Event struct {
	Seq   uint64         `json:"seq"`
	Time  time.Time      `json:"time"`
	Event string         `json:"event"` // "checkpoint.committed", "node.dead", ...
	Job   job.ID         `json:"job,omitempty"`
	Epoch job.Epoch      `json:"epoch,omitempty"`
	Node  job.NodeID     `json:"node,omitempty"`
	Data  map[string]any `json:"data,omitempty"`
	Old   bool           `json:"-"` // as in Node: later events may be missing
}
