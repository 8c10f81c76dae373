package ledger

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/rerun/replay"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Record is what is known of a step.
type Record struct {
	Program job.Program        `json:"program"` // without its environment, which is private
	Status  *uint32            `json:"status"`  // wait status; null until it has ended
	Start   map[string]int64   `json:"start"`   // where its outputs were when it began, by path
	End     Mark               `json:"end"`
	Temp    string             `json:"temp"`           // its private directory, the same on every node
	Files   journal.Config     `json:"files"`          // that are rolled back with it
	Left    []journal.Config   `json:"left,omitempty"` // journals that are still to be removed
	Runs    []Run              `json:"runs"`
	Rescued int                `json:"rescued,omitempty"`  // runs since the last checkpoint that ended before their time
	EndedIn string             `json:"ended_in,omitempty"` // run
	Unfit   []string           `json:"unfit,omitempty"`    // nodes where it could not go on, since the last run
	Marks   map[job.Epoch]Mark `json:"marks"`              // what belongs to each image
	Cluster bool               `json:"cluster,omitempty"`  // as in Config
	Late    *Late              `json:"late,omitempty"`     // nil unless it has ended without its script

	PIDs job.PIDs `json:"pids,omitzero"` // drawn at its first start

	Policy job.FilePolicy `json:"policy,omitempty"` // see FilePolicy; stored before the program runs
	Dirs   []string       `json:"dirs,omitempty"`   // see Directories

	TempAt  string  `json:"temp_at,omitempty"` // where Temp really is in the last run, if not at that path
	Scratch Scratch `json:"scratch,omitzero"`

	Findings []job.Note `json:"findings,omitempty"` // of all its restarts, for job.Verdict
	Aside    []string   `json:"aside,omitempty"`    // stores of data that was set aside; they outlive Files

	ReaderLogs map[string]ReaderLog `json:"reader_logs,omitempty"` // by "FD:PATH"

	Updated map[int]*InputFile `json:"updated,omitempty"` // inherited files that are open for update, when its last run began

	StartLogs  map[int]LogMark `json:"start_logs,omitempty"`  // its logs when it last started from the beginning
	StartInput *InputFile      `json:"start_input,omitempty"` // and its standard input
	DirID      string          `json:"dir_id,omitempty"`      // identifies Program.Dir under any name
	Stored     string          `json:"stored,omitempty"`      // where this record was in the last run

	Call      string `json:"call,omitempty"`      // shell.Fingerprint of the command in the script
	Notice    string `json:"notice,omitempty"`    // see postNotice
	Signature string `json:"signature,omitempty"` // a file that says, outside of the ledger, that the program is unfinished
	Returned  bool   `json:"returned,omitempty"`  // the script went on although the program had not finished

	Series Series   `json:"series,omitzero"`
	Places []string `json:"places,omitempty"` // shell.Places of its last call outside of a batch system

	// These are cleared when the program resumes or starts again.
	NotCheckpointed string   `json:"not_checkpointed,omitempty"` // why the latest checkpoint failed
	NotRequeued     string   `json:"not_requeued,omitempty"`     // why no further run is to be expected: a refusal, a limit, an error
	Failure         *Failure `json:"failure,omitempty"`
}

// Series says that a script outside of a batch system has run the command of a step to its end before. Scripts are
// named as in shell.Lineage.
type Series struct {
	Script string `json:"script,omitempty"`
	Alike  string `json:"alike,omitempty"` // the script that did so with the same Into, too
	Into   string `json:"into,omitempty"`  // the file of the step's output
}

// Run is one run of a step. Releases up to c984175b recorded only Node, Began and From.
type Run struct {
	Node  string    `json:"node"`
	Began time.Time `json:"began"` // for people only
	From  job.Epoch `json:"from"`  // image that it went on from; 0 for none

	Job     string        `json:"job,omitempty"` // as system.Job.Own
	Shape   system.Shape  `json:"shape,omitzero"`
	Took    time.Duration `json:"took_ns,omitempty"`  // from Began to its last checkpoint or its end
	Cost    time.Duration `json:"cost_ns,omitempty"`  // the part of Took that the program lost to lam: start, restore, checkpoints
	Idle    bool          `json:"idle,omitempty"`     // the program printed nothing and hardly computed
	AtLimit bool          `json:"at_limit,omitempty"` // the job ended after it because of --lam-max-time or --lam-max-runs
	Failed  bool          `json:"failed,omitempty"`   // or with a Failure

	CheckpointCost  time.Duration `json:"checkpoint_cost_ns,omitempty"` // of its latest checkpoint after which the program ran on
	CheckpointParts cost.Parts    `json:"checkpoint_parts,omitzero"`    // of that cost, on one node
}

// Failure is the end of a job whose last checkpoint is kept. Record.Status stays nil.
type Failure struct {
	Status    uint32    `json:"status"`              // wait status
	Killed    bool      `json:"killed,omitempty"`    // by SIGKILL or for lack of memory, also one of its processes
	Cancelled bool      `json:"cancelled,omitempty"` // while it ran
	Job       string    `json:"job,omitempty"`       // as system.Job.Own
	Named     bool      `json:"named,omitempty"`     // as in system.Job
	Until     time.Time `json:"until"`               // Sweep removes the step afterwards
}

// Exact reports whether the program has not run since an epoch.
func (r *Record) Exact(e job.Epoch) bool {
	return r.Marks[e].Last && !slices.ContainsFunc(r.Runs, func(run Run) bool { return run.From >= e })
}

// FilePolicy returns the policy with which the program has started.
func (r *Record) FilePolicy() job.FilePolicy { return cmp.Or(r.Policy, job.FilesUndo) }

// Directories returns the program's directories, whether or not a journal covers them.
func (r *Record) Directories() []string {
	if len(r.Files.Dirs) > 0 {
		return r.Files.Dirs
	}
	return r.Dirs
}

// Scratch is what a step's record says about the node-local directories of the job.
type Scratch struct {
	Scope  scratchdir.Scope  `json:"scope"`            // with the paths that the program knows
	Called map[string]string `json:"called,omitempty"` // Scope.Named of the run that gave the step its name
	Staged bool              `json:"staged,omitempty"` // the script exchanges files with it there

	// Results has the modification times of the files that the finished program left to the script.
	Results map[string]int64 `json:"results,omitempty"`
}

// AsideStores returns the directories in which the rollbacks of the program may have set data aside.
func (r *Record) AsideStores() []string { return slices.Concat(r.Aside, journal.AsideDirs(r.Files)) }

// RemoveJournals removes the journals that roll the step's files back to its checkpoints. The record
// has to be saved afterwards: it keeps what could not be removed, for the next call.
func (r *Record) RemoveJournals() error {
	r.RemoveNotice()
	if r.Signature != "" && os.Remove(r.Signature) == nil {
		r.Signature = ""
	}
	var errs []error
	r.Left = slices.DeleteFunc(append(r.Left, r.Files), func(f journal.Config) bool {
		err := journal.Release(f)
		if err == nil {
			err = journal.Remove(f)
		}
		errs = append(errs, err)
		return err == nil
	})
	for _, dir := range r.Aside { // of runs before the program started again
		_ = aside.Prune(dir) //nolint:errcheck // more stays than has to
	}
	r.Aside = slices.DeleteFunc(append(r.Aside, journal.AsideDirs(r.Files)...), func(dir string) bool {
		_, err := os.Lstat(dir)
		return err != nil
	})
	r.Files = journal.Config{}
	return errors.Join(errs...)
}

// StandIn returns the directory that replaces the program's $TMPDIR on a node that lacks it.
func (r *Record) StandIn() string { return cmp.Or(r.TempAt, r.Temp) + ".tmp" }

// RemoveTemp removes the program's private directory from this node, and the directories of replaceMissing.
func (r *Record) RemoveTemp() error {
	dir := cmp.Or(r.TempAt, r.Temp)
	if dir == "" {
		return nil
	}
	err := errors.Join(host.RemoveAll(dir), host.RemoveAll(r.StandIn()))
	for i := range r.Scratch.Scope.PerJob {
		err = errors.Join(err, host.RemoveAll(fmt.Sprint(dir, ".", i)))
	}
	return err
}

// RemoveNotice removes the notice, and the copy that `cp *` has made in the program's directory.
func (r *Record) RemoveNotice() {
	if r.Notice == "" {
		return
	}
	for _, path := range []string{r.Notice, filepath.Join(r.Program.Dir, filepath.Base(r.Notice))} {
		if replay.IsNotice(path) {
			_ = os.Remove(path)
		}
	}
	r.Notice = ""
}

// FirstShape returns the shape of the run in which the program last started from its beginning.
func (r *Record) FirstShape() (first system.Shape) {
	for _, run := range r.Runs {
		if run.From == 0 {
			first = run.Shape
		}
	}
	return first
}

// Repeated reports whether j is the failed command once more, which starts afresh unless it was killed or
// cancelled. A job that names the failed one resumes it. f may be nil.
func (f *Failure) Repeated(j *system.Job) bool {
	return f != nil && !f.Killed && !f.Cancelled && (j.Own() == f.Job && !j.First || j.Chained && f.Named)
}
