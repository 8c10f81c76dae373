package witness

import (
	"fmt"

	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
)

// Op is what is asked of the witness of a pod.
type Op string

// The ops are the methods of journal.Journal, except for Stop, Progress and those from Changed on.
const (
	Open    Op = "open"    // cover Dirs under Key, maybe Shared; the calls are announced from then on. Before any process is started
	Start   Op = "start"   // epoch 0, before any process is started; the next Begin or Back reports a failure
	Begin   Op = "begin"   // Epoch, Oldest, Writers
	Drop    Op = "drop"    // what is before Epoch
	Flush   Op = "flush"   // before any pod gets Back
	Back    Op = "back"    // to Epoch, with Claim
	Refresh Op = "refresh" // once all pods have answered Back
	End     Op = "end"     // the job's files are final
	Stop    Op = "stop"    // stops a running Back where it is: another Back will start over

	Progress Op = "progress" // of the orders under way

	Loss Op = "loss" // at any time

	Overtaken Op = "overtaken" // once the processes are stopped
	Confess   Op = "confess"   // as Node, with Playing; it flushes first
	Overruns  Op = "overruns"

	Changed Op = "changed" // as Findings, the inputs that repeated work has read in another version, and disks that were full

	Scratch Op = "scratch" // lists the scratch files that the job has created, or with Scratch resets that list

	// These make further descriptor numbers watched, while all processes are frozen.
	Plan   Op = "plan"   // new filters for Writers, if they need any
	Replan Op = "replan" // Plan for rebuilt processes
	Save   Op = "save"   // copies the files that Replan has found Unwatched, if they cannot get new filters
)

// Order is a request to the witness of a pod.
type Order struct {
	Op      Op         `json:"op"`
	Dirs    []string   `json:"dirs,omitempty"`
	Key     string     `json:"key,omitempty"`
	Shared  bool       `json:"shared,omitempty"` // Open: processes on other nodes may change the files, too
	Epoch   job.Epoch  `json:"epoch,omitempty"`
	Oldest  job.Epoch  `json:"oldest,omitempty"` // Begin: to which the job may return
	Claim   string     `json:"claim,omitempty"`
	Writers []Writer   `json:"writers,omitempty"`
	Node    job.NodeID `json:"node,omitempty"`
	Playing bool       `json:"playing,omitempty"`

	Exempt     []string       `json:"exempt,omitempty"`            // Open: as in journal.Config
	AsideLimit int64          `json:"aside_limit_bytes,omitempty"` // likewise
	OnConflict job.OnConflict `json:"on_conflict,omitempty"`       // Back
	Relayed    []string       `json:"relayed,omitempty"`           // Open: as job.Script.Outputs
	Relay      string         `json:"relay,omitempty"`             // Open: unix socket that sends the pipes of that output when the files are up to date

	ImageDevice uint64 `json:"image_device,omitempty"` // Open: as in journal.Config

	// Detached, for Open, says that no Plan will come. Then all files that may grow large get watched numbers at once.
	Detached bool `json:"detached,omitempty"`

	// Known, for Loss, delays the answer until a loss supersedes it, by some seconds at most.
	Known *job.JournalLoss `json:"known,omitempty"`

	Scope   *scratchdir.Scope `json:"scope,omitempty"` // Open: where scratch files are recorded; nil: nowhere
	Scratch scratchdir.Paths  `json:"scratch,omitempty"`
}

// Writer is a descriptor that is open for writing at an epoch.
type Writer struct {
	PID    int    `json:"pid"` // in the pod
	FD     int    `json:"fd"`
	Path   string `json:"path,omitempty"`   // instead, when no process has it
	Append bool   `json:"append,omitempty"` // O_APPEND
	Update bool   `json:"update,omitempty"` // O_RDWR
	Leased bool   `json:"leased,omitempty"` // F_SETLEASE

	// Lowest and Highest bound the descriptor numbers under which processes have it.
	Lowest  int `json:"lowest,omitempty"`
	Highest int `json:"highest,omitempty"`

	Map    bool `json:"map,omitempty"`    // as in journal.Writer
	Imaged bool `json:"imaged,omitempty"` // likewise
}

// File leads to the open file, in a file tree with the processes' /proc at proc.
func (w *Writer) File(proc string) string {
	if w.Path != "" {
		return w.Path
	}
	return fmt.Sprintf("%s/%d/fd/%d", proc, w.PID, w.FD)
}

// Answer is what the witness says.
type Answer struct {
	Notes   []string `json:"notes,omitempty"`   // lines for people: what does not go back, and why
	Outside []string `json:"outside,omitempty"` // Begin: files outside of Dirs that were changed since the last one, some of them

	Wrote     bool          `json:"wrote,omitempty"` // Begin, Back
	Overtaken bool          `json:"overtaken,omitempty"`
	Overruns  []job.Overrun `json:"overruns,omitempty"`

	Loss job.JournalLoss `json:"loss,omitzero"`

	Progress uint64 `json:"progress,omitempty"` // of that op: progress.Count
	Awaited  string `json:"awaited,omitempty"`  // likewise

	Filters   map[int][]byte `json:"filters,omitempty"`   // Plan, Replan: for every process, by pid; none if nothing is to be swapped
	Unwatched bool           `json:"unwatched,omitempty"` // Replan: the journal counts on writes that would not be announced

	// Findings are the notes of Back with their kinds. A line of Notes that is not among them is a job.NoteFile.
	Findings []job.Note `json:"findings,omitempty"`
	// Written is journal.Journal.TakeOutside after Begin.
	Written map[string]bool `json:"written,omitempty"`
	// Scratch is the list of that op, or journal.Journal.ChangedScratch after Back.
	Scratch scratchdir.Paths `json:"scratch,omitempty"`
	// Settled is journal.Journal.Settled after Back.
	Settled map[string]bool `json:"settled,omitempty"`
}
