// Package podapi is the protocol between lamd and a pod supervisor
// (`lamd pod`): HTTP/1.1 with JSON bodies over the supervisor's unix socket
// PODDIR/pod.sock. lamd proxies the same paths for the raft leader, which
// conducts the job and may sit on another node:
//
//	leader --TCP--> lamd /v1/pods/JOB.POD/...  --unix--> supervisor /v1/...
//
// Every mutating message carries (term, job, incarnation, attempt). Messages
// of an older term or incarnation are refused as apierror.Stale; a repeated
// message is answered as the first one was (every step is idempotent).
//
// This package holds types and the client only. It imports job, apierror
// and the standard library.
package podapi

import (
	"errors"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// SpecVersion is the format version of a stored PodSpec, and of the other files in a pod's directory. The protocol has
// no version, because a daemon drives only the pods of its own build.
const SpecVersion = 8

// Socket is the name of the unix socket inside a pod's runtime directory.
const Socket = "pod.sock"

// Settled is the name of an empty file in the same directory. It exists while the ranks are stopped or
// gone, if they did not write after they were replaced, or a report of that is stored.
const Settled = "settled"

// Header identifies the sender's authority. Term is the raft term of the leader; Attempt numbers its
// checkpoints and recoveries.
type Header struct {
	Term        uint64          `json:"term"`
	Job         job.ID          `json:"job"`
	Incarnation job.Incarnation `json:"incarnation"`
	Attempt     uint64          `json:"attempt"`
}

// PodSpec is what a supervisor is started with: PODDIR/spec.json, written by
// lamd before it forks the supervisor.
type PodSpec struct {
	Header
	Build      string             `json:"build"` // of lamd, as it prints its version
	Spec       job.Spec           `json:"spec"`
	Node       job.NodeID         `json:"node"`
	Boot       job.Boot           `json:"boot,omitempty"` // boot of Node that the log placed the pod on; any other boot refuses the pod
	Placement  job.PodPlacement   `json:"placement"`
	Book       []job.PodAddress   `json:"book"`        // all pods of the job
	Layout     []job.PodPlacement `json:"layout"`      // all pods of the job: PMI_process_mapping
	ImageDir   string             `json:"image_dir"`   // LAM_STATE_DIR/jobs/JOB, exists, 0700
	TmpDir     string             `json:"tmp_dir"`     // becomes $TMPDIR of the ranks, private to the pod
	Restore    bool               `json:"restore"`     // build the pod but start no ranks: a restore follows
	LeaseMS    int64              `json:"lease_ms"`    // lease length, 0 = no fencing (tests)
	OrphanMS   int64              `json:"orphan_ms"`   // how long a pod without a lease waits for one before it ends, 0 = the default
	DaemonPort uint16             `json:"daemon_port"` // at which the daemons of all nodes take connections for pods
	// LamdSocket is lamd's socket, for PathBarrier; empty for DIR/../../lamd.sock.
	LamdSocket string `json:"lamd_socket,omitempty"`

	Polled job.PolledLimit `json:"polled,omitzero"` // of the batch job that the node is part of

	Crowded bool `json:"crowded,omitempty"` // the node shares its cores with very many others, see job.Machine.Crowded
	Standby bool `json:"standby,omitempty"` // with Restore: built ahead of its incarnation, see PathStandby

	StartsAgain  bool `json:"starts_again,omitempty"`  // until its first commit, a loss starts the job again: all input is kept
	JournalStart bool `json:"journal_start,omitempty"` // begin the files' journal of epoch 0, unless another pod has
	EmptyInput   bool `json:"empty_input,omitempty"`   // the job starts again, and its input had ended without a byte
	NeedsInput   bool `json:"needs_input,omitempty"`   // it had input: the event "no-input" says that nobody sends it again
}

// Op is a step that the leader asks of every pod of a job, in parallel,
// with a barrier between one op and the next.
type Op string

// Checkpoint ops, in order. A pod whose deadline passes between Prepare or Freeze and Resume resumes by
// itself and durably voids the attempt: every later op of that attempt is refused. Prepare goes only to pods
// whose events report programs that take part in their checkpoints, and completes on all of them before any
// Freeze.
const (
	OpPrepare     Op = "prepare"      // ask these programs; all ranks run on
	OpFreeze      Op = "freeze"       // stop all ranks; answer: Bytes, about how much memory they have
	OpCaptureSend Op = "capture-send" // copy send queues; starts copying memory
	OpCaptureRecv Op = "capture-recv" // copy receive queues; waits for memory; answer: Sum or Marks
	OpPair        Op = "pair"         // compare connections with the other pods; only if the Sums of all pods do not add up to 0
	OpResume      Op = "resume"       // let the ranks go on; Peers are given, unless the pods pair
	OpWrite       Op = "write"        // image to local store, fsync; answer: Written
	OpCommit      Op = "commit"       // the log committed Epoch: write COMMITTED, drop the backing of the previous one
	OpAbandon     Op = "abandon"      // the checkpoint is void: resume if frozen, drop backing and files of Epoch
)

// Recovery ops, in order. OpStop goes to survivors. If files are rolled back with the job, OpFiles goes to
// all pods, preceded by OpLoad while the leader waits for the fence. A new pod also gets OpLoad while its
// image is checked. OpRestore goes to pods built with PodSpec.Restore, and OpRollback to survivors; both are
// answered when the ranks are whole and frozen, with their sockets built. Then OpRelease goes to all. Between
// OpStop and OpRelease a pod never resumes by itself. Epoch 0 is the start of the job: all pods are new,
// OpRestore builds no ranks, and OpRelease starts them.
const (
	OpStop     Op = "stop"     // freeze, whatever the ranks do
	OpLoad     Op = "load"     // start loading the memory of Epoch, which needs no file; answered at once; optional
	OpInputs   Op = "inputs"   // of a restart, before OpFiles: compare the files that the ranks of Epoch read; changes nothing
	OpFiles    Op = "files"    // roll the job's files back to Epoch; nothing else changes them until all pods have answered
	OpRollback Op = "rollback" // memory, files and every connection back to Epoch, in place
	OpRestore  Op = "restore"  // rebuild every rank of the pod from the image of Epoch
	OpRelease  Op = "release"  // write the bytes in flight again, resume
)

// Other ops.
const (
	OpSuspend  Op = "suspend"  // SIGSTOP-like freeze without an image; OpContinue thaws
	OpContinue Op = "continue" //
)

// PhaseRequest is the body of POST /v1/phase.
type PhaseRequest struct {
	Header
	Op         Op               `json:"op"`
	Epoch      job.Epoch        `json:"epoch"`
	DeadlineMS int64            `json:"deadline_ms"`          // from receipt or the job's last progress, CLOCK_MONOTONIC
	Lost       []job.PodIndex   `json:"lost,omitempty"`       // Rollback: pods that are rebuilt
	Book       []job.PodAddress `json:"book,omitempty"`       // Rollback, Restore: the new address book
	Moved      []job.PodAddress `json:"moved,omitempty"`      // Rollback: in place of Book, its lines that have changed
	SetDigest  string           `json:"set_digest,omitempty"` // Commit
	RaftIndex  uint64           `json:"raft_index,omitempty"` // Commit
	Claim      string           `json:"claim,omitempty"`      // Files: the same for all pods, and unique to this attempt
	Oldest     job.Epoch        `json:"oldest,omitempty"`     // CaptureSend, Commit: the oldest epoch that the job may still return to; epochs held only by a shared directory count only at Commit
	Suspended  bool             `json:"suspended,omitempty"`  // Resume, Release: the ranks stay stopped, and execute nothing before OpContinue

	// Live is set in a move, whose epoch is on no disk. From its Freeze on the ranks stand, even after Resume,
	// until an Abandon, the deadline, or the Release of the recovery that follows. Write goes only to the pods
	// that move, and stores what their standbys do not get. Stop fails if the ranks have run since the epoch, and
	// Rollback only sets the connections anew.
	Live bool `json:"live,omitempty"`

	Leaves     bool `json:"leaves,omitempty"`      // CaptureSend: the pod is about to leave its node
	LocksFreed bool `json:"locks_freed,omitempty"` // Restore: see migrate.Config

	OnConflict job.OnConflict `json:"on_conflict,omitempty"` // Inputs, Files, Restore; a refusal has the exit status job.ExitConflict

	Common *CommonRoom `json:"common,omitempty"` // Write; nil if each node has a disk of its own

	Replicated bool `json:"replicated,omitempty"` // Write: as in image.Options
}

// CommonRoom tells a pod that the images of all pods go to the job's directory on a shared file system.
type CommonRoom struct {
	Memory int64 `json:"memory"`         // the sum of their PhaseReply.Bytes at CaptureRecv
	Last   bool  `json:"last,omitempty"` // as in image.Options
}

// PhaseReply is the answer to an op.
type PhaseReply struct {
	Sum       uint64             `json:"sum,omitempty"` // CaptureRecv: see socket.Pairing
	Written   *job.Written       `json:"written,omitempty"`
	TimesMS   map[string]float64 `json:"times_ms,omitempty"` // phase parts, for the bill
	Bytes     int64              `json:"bytes,omitempty"`
	Backing   string             `json:"backing,omitempty"`    // CaptureRecv: how the memory was kept, and why
	Copies    int64              `json:"copies,omitempty"`     // Write: bytes taken by copies of the ranks' memory
	Held      bool               `json:"held,omitempty"`       // CaptureRecv, Resume: the ranks wait for their image
	StoodMS   float64            `json:"stood_ms,omitempty"`   // Write: for how long they did
	LostRanks []job.Rank         `json:"lost_ranks,omitempty"` // ranks that could not be put back: to be restored as lost
	Notes     []job.Note         `json:"notes,omitempty"`      // Files, Rollback, Restore: what was not restored, such as overwritten files
	BookSum   string             `json:"book_sum,omitempty"`   // Stop: of the pod's address book, see BookSum
	Locks     bool               `json:"locks,omitempty"`      // CaptureSend: a pod that leaves holds file locks
	Wrote     bool               `json:"wrote,omitempty"`      // Files: the journals know of files that ranks write
}

// PhaseFailure is the answer to an op that failed: an error like that of any other
// request, beside a reply that names the ranks that were lost.
type PhaseFailure struct {
	PhaseReply
	apierror.Error
}

// ErrRetry, wrapped in the error of an op that cannot be done, becomes
// apierror.NotNow: a connection is being set up, a rank is about to end.
var ErrRetry = errors.New("trying again may succeed")

// Lease is the body of POST /v1/lease: the supervisor may let its ranks compute until TTL after the renewal
// was *sent* (CLOCK_BOOTTIME). A TTL of 0 grants no lease, but tells the pod to keep waiting for one.
type Lease struct {
	Header
	TTLMS  int64 `json:"ttl_ms"`
	SentNS int64 `json:"sent_ns"` // CLOCK_BOOTTIME of the local lamd when it asked the leader

	// Progress changes when any pod of the job makes progress. The deadline of the others starts again then.
	Progress uint64 `json:"progress,omitempty"`
}

// StdinTaken answers POST PathStdin. Everything below Offset was accepted. No recovery will ask again for
// bytes below Safe or, if SafeEOF is set, for the end of file.
type StdinTaken struct {
	Offset  int64 `json:"offset"`
	Safe    int64 `json:"safe"`
	SafeEOF bool  `json:"safe_eof,omitempty"`

	// CompleteIn is set before the first checkpoint, when all input has arrived in that incarnation. The
	// checkpoint will hold it, unless the job starts again before.
	CompleteIn job.Incarnation `json:"complete_in,omitempty"`
}

// Barrier is one pod's arrival at a PMI barrier: POST by the supervisor to its
// lamd, which passes it to the leader; the answer comes when every pod of the
// job has arrived. Repeating it is harmless.
type Barrier struct {
	Header
	Pod  job.PodIndex      `json:"pod"`
	Seq  int               `json:"seq"` // numbered from 1 within the incarnation's epoch history
	Puts map[string]string `json:"puts,omitempty"`
	// Early completes the barrier now and for all pods, including those that arrive later. It is the cure for
	// the hang of MPI_Finalize (package pmi).
	Early bool `json:"early,omitempty"`
	// Ask only waits for the barrier to complete, and does not count as an arrival.
	Ask bool `json:"ask,omitempty"`
	// Again is an arrival that is answered at once, without puts. A pod repeats its newest completed barrier
	// after a rollback, because other pods of the epoch may not have seen it complete.
	Again bool `json:"again,omitempty"`
}

// BarrierReply carries the union of all pods' puts of that barrier.
type BarrierReply struct {
	Seq  int               `json:"seq"`
	Puts map[string]string `json:"puts,omitempty"`
}

// Status is the answer of GET /v1/status.
type Status struct {
	Header
	Pod           job.PodIndex `json:"pod"`
	Node          job.NodeID   `json:"node"`
	State         string       `json:"state"` // building running suspended frozen stopped rebuilt broken ended
	Epoch         job.Epoch    `json:"epoch"` // newest epoch seen committed
	Ranks         []RankStatus `json:"ranks"`
	SupervisorPID int          `json:"supervisor_pid"`
	StdinOffset   int64        `json:"stdin_offset"` // where POST /v1/stdin continues
	InitPID       int          `json:"init_pid"`     // pod-init as the node sees it; when it exits, every rank ends

	Progress uint64 `json:"progress,omitempty"` // changes as the supervisor gets work done
}

// RankStatus is the state of one rank of a pod. PID is as the supervisor sees
// it, InnerPID as the rank does.
type RankStatus struct {
	Rank     job.Rank  `json:"rank"`
	PID      int       `json:"pid"`
	InnerPID int       `json:"inner_pid"`
	Exit     *job.Exit `json:"exit,omitempty"`
	InMPI    bool      `json:"in_mpi"` // between MPI_Init and MPI_Finalize
}

// Event is one line of the stream GET /v1/events?from=N (JSON lines): what a
// supervisor reports upwards. Seq counts from 1 and survives reconnects: a new
// leader reads the stream again from the start. Incarnation is the job's at
// the time of the event.
type Event struct {
	Seq         uint64          `json:"seq"`
	Incarnation job.Incarnation `json:"incarnation"`
	Kind        string          `json:"kind"` // one of lamd/pod/record
	Rank        job.Rank        `json:"rank"`
	Exit        *job.Exit       `json:"exit,omitempty"`
	Text        string          `json:"text,omitempty"`
	Silence     *Silence        `json:"silence,omitempty"` // kind silent: replaces the previous report
	Overrun     *job.Overrun    `json:"overrun,omitempty"` // kind overrun
	Notes       *[]job.Note     `json:"notes,omitempty"`   // kind exit: findings for the verdict; a pointer keeps Event comparable
	Loss        job.JournalLoss `json:"loss,omitzero"`     // kind journal-loss
}

// Silence says which other pods a pod cannot reach on the job's network.
type Silence struct {
	Pods  []job.PodIndex `json:"pods"`            // ascending; empty: all pods that it probes answer
	Never bool           `json:"never,omitempty"` // one of them has not answered since it was built
	Cure  string         `json:"cure,omitempty"`  // what the user should check
}

// Other paths of a supervisor:
//
//	POST /v1/link    Link
//	POST /v1/signal  Signal
//	POST /v1/stdin?offset=N[&eof=1]  raw bytes for rank 0, at offset N of stdin
//	GET  /v1/fences  []Barrier: every barrier at which the pod ever arrived, with
//	                 its own puts; asked by a new leader
//	POST /v1/final   the job has ended and will not be restarted from its images: the
//	                 rollback data of its files is removed; comes before the kill
//	POST /v1/settle  the pod was replaced: stops its ranks for good and looks for an overrun;
//	                 NotNow while a file server does not answer; comes before the kill
//	POST /v1/kill    ends the pod: answers once pod-init has been reaped, that
//	                 is when no process of the pod is left
const (
	PathPhase    = "/v1/phase"
	PathLease    = "/v1/lease"
	PathBarrier  = "/v1/fence"   // at lamd, not at the supervisor. "Fence" is PMIx's word; it is no fencing
	PathBarriers = "/v1/fences"  // GET: []Barrier, every barrier at which this pod ever arrived, oldest first
	PathSilence  = "/v1/silence" // GET: Silence, after some seconds of asking if there is any
	PathStatus   = "/v1/status"
	PathEvents   = "/v1/events"
	PathOutput   = "/v1/output" // GET ?rank=R&fd=1&from=OFFSET, or without rank for all: job.Output, as JSON lines
	PathLink     = "/v1/link"
	PathSignal   = "/v1/signal"
	PathStdin    = "/v1/stdin"
	PathFinal    = "/v1/final"
	PathSettle   = "/v1/settle"
	PathKill     = "/v1/kill"
)

// Link tells the supervisor to let the other pods reach it.
type Link struct {
	// For a standby, which thereby becomes the pod of its recovery.
	Header *Header          `json:"header,omitempty"`
	Book   []job.PodAddress `json:"book,omitempty"`
}

// Signal asks for a signal to every rank of the pod.
type Signal struct {
	Header
	Signal int `json:"signal"`
}

// PathOutputAck takes a POST of []control.OutputAck.
const PathOutputAck = PathOutput + "/ack"
