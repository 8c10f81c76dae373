package carry

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/rerun/shell"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/workspace"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Config is what Run works with.
type Config struct {
	System   system.System
	Engine   Engine
	Dir      string          // outlives the node
	Name     string          // of the step; empty: of the command
	Program  job.Program     // with Argv, Env and Dir
	Stdio    streams.Stdio   // of the script
	Outputs  []system.Output // of the script, where they are known better than by the System
	Caller   int             // pid of the command in the script, if that is another process
	Interval time.Duration   // between checkpoints, at least
	Named    bool            // as in machine.Policy
	Margin   time.Duration   // the last one begins that long before the end of the run; 0: as measured
	Limits   Limits
	Signals  <-chan os.Signal
	Say      func(text string) // for people, into the job's log
	Quiet    bool              // say only what went wrong
	Cluster  bool              // the program is a job on several nodes, each with temporary files of its own

	View       *system.View  // of a program on one node; nil: it sees the job as it is
	Script     Script        // nil unless the program is the whole batch script
	Shell      *shell.Script // that has made the call; nil: its lines are not guarded
	Launch     Launch
	Inherited  streams.Inherited // of the script; none with Cluster
	Scope      journal.Config    // Exempt, AsideLimit, and the Dirs that the user has named
	Policy     job.FilePolicy    // "" unless the user has chosen one; a program keeps that of its start
	OnConflict job.OnConflict    // what a restart does about files that somebody else has changed
	Afresh     bool              // start from the beginning where job.ConflictRefuse would refuse
	Preflight  bool              // end the program at once unless its first checkpoint can be taken and restored

	OldPrograms []string // directories with earlier builds of lampause, for a checkpoint without a copy

	// Observe, unless nil, is called when the program runs, and with the results of Run. The step may be nil
	// then, or removed from the disk.
	Observe func(step *ledger.Step, end *End)
	// JobList, unless nil, remembers what the ledger should hold.
	JobList JobList
	// Successor, unless nil, submits a job that resumes this one, where the site refuses a requeue. It returns its id.
	Successor func(context.Context) (string, error)

	// HoldTerm keeps SIGTERM from some shells while ending is true, until release. It may be nil.
	HoldTerm func(shells []int, ending func() bool) (release func())
}

// End is the results of Run.
type End struct {
	Status unix.WaitStatus
	Err    error

	Cancelled bool // by the job's owner
}

// Launch returns what is started for the program of a job's n-th call. If it is nil, that is the program itself.
type Launch func(p job.Program, n int) job.Program

// Of applies l.
func (l Launch) Of(p job.Program, n int) job.Program {
	if l == nil {
		return p
	}
	return l(p, n)
}

func (cfg *Config) workspace() *workspace.Space {
	return &workspace.Space{Program: &cfg.Program, Scope: &cfg.Scope, Dir: cfg.Dir, Cluster: cfg.Cluster, Script: cfg.Script != nil, Say: cfg.Say}
}
