package system

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
)

// Job says which job of a batch system this process belongs to.
type Job struct {
	ID    string // the same in all runs, and a name for files; "" outside of a batch system
	Run   string // no other run of the job has the same
	First bool   // nothing of this job can be left from an earlier run
	// Heir is the job's own ID when it goes on with the programs of another job; ID
	// is then that of the other one.
	Heir   string
	Number string // by which users of Slurm know it; "" elsewhere
	Named  bool   // JobVariable has chosen ID; under Slurm only if it is no Heir
	// Outputs are the files that the batch system opens for the script. They may be
	// empty when the next run begins, whatever the flags of the descriptor say.
	Outputs []Output
	// Appends says that the batch system never empties them, so that jobs can share one.
	Appends bool
	Tags    []string // a file with one of these patterns in its name belongs to this job alone

	Identity     Identity // of the job itself, also if it is an Heir
	Unidentified error    // why Identity is incomplete
	Aliases      []string // IDs that releases up to 2683f688 gave it on the clusters of its federation

	Chained    bool              // an Heir that works under ID even if all programs there have ended
	Successor  bool              // submitted by the run before
	Sweeps     bool              // like First, but only for removing what other jobs have left
	OutputKeys map[string]string // for Outputs whose paths differ from run to run
}

// OutputKey returns the name under which the ledger knows an output.
func (j *Job) OutputKey(path string) string { return cmp.Or(j.OutputKeys[path], path) }

// Output is a file that a batch script writes to.
type Output struct {
	Path    string
	Appends bool // every write of the script goes to its end
}

// Fate is what becomes of a run of a job.
type Fate int

// The fates.
const (
	Running   Fate = iota // nothing is known to end it
	Returning             // it ends, and the batch system runs the job again by itself
	Ending                // it ends before its time, and the job with it, unless it is requeued
	Cancelled             // its owner does not want it any more
)

// Outlook is what a batch system says of the run.
type Outlook struct {
	Fate  Fate
	Left  time.Duration // until the batch system ends the run; Unlimited for no limit
	Grace time.Duration // from the first signal until all processes are killed
}

// Unlimited is more time than any job has.
const Unlimited = time.Duration(1<<63 - 1)

// System is a batch system, as seen from within one of its jobs.
type System interface {
	Querier
	// Home is the directory that the job was submitted from; "" when not known.
	Home() string
	Job(ctx context.Context) (Job, error)
	// Prepare does what has to be done while the job runs so that it can be run
	// again.
	Prepare(ctx context.Context) error
	// Outlook queries the batch system again. After an error what was known before still holds.
	Outlook(ctx context.Context) (Outlook, error)
	// Warns reports whether s alone says that the run is about to end, for batch
	// systems that cannot be asked.
	Warns(s unix.Signal) bool
	// Requeue has the job run again, and soon. That ends the run under way, or the
	// run ends with the caller. With elsewhere, the next run is to be on another
	// node, as far as the batch system can be told.
	//
	// Expected errors: errCancelled, when the owner of the job does not want that.
	Requeue(ctx context.Context, elsewhere bool) error
}

// AskLimit bounds every question to a batch system: a busy one answers late, one
// that is down never.
const AskLimit = 15 * time.Second

// ErrSaved says that the program was checkpointed and goes on in the next run.
var ErrSaved = errors.New("the program goes on in the next run of the job")

// Patience is how long a batch system may fail to answer when a call in a script begins,
// or after its program was killed. Without that wait the script would go on without
// the program.
const Patience = 5 * time.Minute

// AwaitJob asks the batch system for the job until it answers.
func AwaitJob(ctx context.Context, s System, say func(string)) (Job, error) {
	for begin, told := time.Now(), false; ; {
		j, err := s.Job(ctx)
		if errors.Is(err, exec.ErrNotFound) {
			return j, fmt.Errorf("%w: add the batch system's commands to PATH in the script", err)
		}
		if err == nil || errors.Is(err, ErrSaved) || ctx.Err() != nil || time.Since(begin) > Patience {
			return j, err
		}
		if !told {
			told = true
			say(fmt.Sprintf("waiting up to %v for the batch system: %v", Patience, err))
		}
		wait.Sleep(ctx, TryAgain)
	}
}

// ResumeHint tells people how another job can go on with the programs of this one.
func (j *Job) ResumeHint() string {
	return fmt.Sprintf(" (a new job goes on with %s=%s in its environment)", JobVariable, j.ID)
}

// ErrCancelled says that the owner of the job does not want it any more.
var ErrCancelled = errors.New("cancelled")

// IsOutput reports whether a file is an output of the script.
func (j *Job) IsOutput(st os.FileInfo) bool {
	return slices.ContainsFunc(j.Outputs, func(o Output) bool {
		other, err := os.Stat(o.Path)
		return err == nil && os.SameFile(st, other)
	})
}

// TryAgain is the wait after a checkpoint or a request that failed.
const TryAgain = 2 * time.Second

// Own returns the ID of the job itself, whichever ledger it works in.
func (j *Job) Own() string { return cmp.Or(j.Heir, j.ID) }

// Shape is what the batch system has given to a run; zero if it does not say.
type Shape struct {
	Nodes int    `json:"nodes"`
	First string `json:"first"` // its name for the script's node
}

// Shaper is a System that can be asked for other nodes in the next run.
type Shaper interface {
	// Shape returns what this run has.
	Shape() Shape
	// KeepShape has Requeue ask for nodes that suit a program which began in first.
	KeepShape(first Shape)
	// RequestFeatures has a job that is requeued ask for a processor like that of its first node.
	RequestFeatures(ctx context.Context)
}

// ErrRequeueDisabled says that the site does not let this job be requeued.
var ErrRequeueDisabled = errors.New("this site does not requeue the job")

// MayShare reports whether other jobs may append to an output of the script, as nothing says that it is this job's
// alone. Under Slurm, only Appends tells that.
func (j *Job) MayShare(path string) bool {
	named := Job{Tags: j.Tags}
	if id, _, _ := strings.Cut(j.ID, "."); len(j.Tags) == 0 && !j.Named { // the id without the server's name
		if numbers := strings.FieldsFunc(id, func(r rune) bool { return r < '0' || r > '9' }); len(numbers) > 0 {
			named.Tags = []string{strings.Join(numbers, `\D+`)}
		}
	}
	return j.Number == "" && j.OutputKey(path) == path && !named.Names(path) && slices.Contains(j.Outputs, Output{Path: path, Appends: true})
}

// Names reports whether a file's name has the job's id in it, so that no other job writes there.
func (j *Job) Names(path string) bool {
	return slices.ContainsFunc(j.Tags, func(tag string) bool {
		found, _ := regexp.MatchString(`(^|[^[:alnum:]]|\.[oe]|[jJ]ob)0*`+tag+`(\D|$)`, filepath.Base(path))
		return found
	})
}

// Once calls submit unless this run of j has a successor already, and records the job that it returns:
// the zero Identity for a requeue.
type Once func(ctx context.Context, j Job, submit func(ledger string) (Identity, error)) error

// ShareSuccessor has concurrent calls of lam in one script share the job that continues theirs, where s submits one.
func ShareSuccessor(s System, once Once) {
	if submits, ok := s.(interface{ ShareSuccessor(Once) }); ok {
		submits.ShareSuccessor(once)
	}
}
