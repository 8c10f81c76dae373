package carry

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/workspace"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Mount shows the file Source in the place of Target.
type Mount struct{ Source, Target string }

// Around is the environment that a program runs in.
type Around struct {
	Stdio     streams.Stdio
	Inherited streams.Inherited
	// Relays are for an engine that writes the output of a script itself.
	Relays map[int]streams.Relay
	// Covers are mounted in the program's namespaces, on every node that has their targets.
	Covers []Mount
	// Script says that the program is a batch script, whose traps have to run when the job is cancelled.
	Script bool
	// Files are rolled back with the program, unless Dirs is empty.
	Files journal.Config
	// Policy is what a restart does to files. Only job.FilesUndo has Files.Dirs.
	Policy job.FilePolicy
	// Dirs are the program's directories, under every policy.
	Dirs []string
	// Covered, unless nil, is called by Engine.Start before the program runs, with the policy that holds and the
	// files whose changes will be recorded.
	Covered func(context.Context, job.FilePolicy, journal.Config) error
	// PIDs is called by Engine.Start before Covered, with the smallest pid_max of the nodes, and returns the program's
	// process ids. Its error is an image.ErrMismatch.
	PIDs func(pidMax int) (job.PIDs, error)
	// PIDLimit is job.PIDs.Limit of those ids, for Engine.Restart.
	PIDLimit int
	// Temp is a directory of this node that nobody else uses. What is in it belongs to
	// the program, and to its images. Empty with Config.Cluster.
	Temp string
	// Scratch says which other files on this node belong to the images. Unused with Config.Cluster.
	Scratch scratchdir.Scope
	// Moved are the directories of Temp and Scratch that a restart cannot have at their old paths.
	Moved workspace.MovedDirs
	// Outside is the value that Hooks.Outside got at the epoch of a restart.
	Outside []undo.OutsideFile
	// Step is the directory of what is stored of the program.
	Step string
	// Ledger is the directory of its job. It is hidden from a script, and from a program whose directories hold it.
	Ledger string
	// Printed is the value that Hooks.Standing got at the epoch of a restart.
	Printed string
	// Exact says that the program has not run since the epoch of a restart.
	Exact bool
	// OnConflict and OldPrograms are as in Config.
	OnConflict  job.OnConflict
	OldPrograms []string
	// Polled is the job's limit of memory, if the batch system polls it.
	Polled job.PolledLimit
	// Preflight asks Engine.Start for a trial restore of the first checkpoint; see PreflightError.
	Preflight bool
}

// Engine starts programs so that they can be checkpointed, and restarts them.
type Engine interface {
	Start(ctx context.Context, p job.Program, a Around) (Program, error)
	// Check reads an image whole.
	//
	// Expected errors: image.ErrCorrupt and image.ErrIncomplete, when an older one may
	// do.
	Check(ctx context.Context, images *image.JobDir, epoch job.Epoch) error
	// Restart also returns notes for the user on what was not restored.
	//
	// Precondition: Check found nothing.
	// Expected errors: image.ErrMismatch, when another node may do; job.ErrConflict.
	Restart(ctx context.Context, images *image.JobDir, epoch job.Epoch, a Around) (Program, []job.Note, error)
}

// ErrLost means that a program lost the nodes it ran on, and did not end by itself.
var ErrLost = errors.New("the program has lost its nodes")

// Program is a running program with all its descendants.
type Program interface {
	// Checkpoint stores the next image in a directory. With last the program does not
	// run on: it is ended when its image is durable, and after an error runs as before.
	Checkpoint(ctx context.Context, images *image.JobDir, last bool, h Hooks) (Saved, error)
	Signal(s unix.Signal) error
	// Asks delivers a value when the program has asked for a checkpoint; nil: it cannot.
	Asks() <-chan struct{}
	// Catches reports whether the program handles s itself.
	Catches(s unix.Signal) (bool, error)
	// Expected errors: ErrLost; ctx's.
	Wait(ctx context.Context) (unix.WaitStatus, error)
	// Close ends all that is left of the program.
	Close() error
}

// Hooks are called during a checkpoint; their errors end it.
type Hooks struct {
	// Standing is called when nothing more reaches the standard streams. printed says how much of the
	// program's output has reached them, for an engine where that may be less than the program wrote.
	Standing func(printed string) error
	// Captured is called by an engine that captures the pending signals after Standing.
	Captured func() error
	// Outside may be called after Standing, with the files that another node might lack.
	Outside func([]undo.OutsideFile)
	// Repeats is called after Standing if some of the output beyond printed has reached them, too.
	Repeats func()
	// RepeatsStderr is the same for standard error, where it is only a possibility.
	RepeatsStderr func()
	// Written is called when an image is durable. The image counts once Written has
	// returned without an error.
	Written func(e job.Epoch, bytes int64) error
}

// Saved describes a checkpoint.
type Saved struct {
	Epoch job.Epoch
	Stall time.Duration  // how long the program was frozen
	Took  time.Duration  // in all
	Bytes int64          // memory and scratch files of the program
	New   int64          // bytes that were written for it, manifests and copies of inputs included
	Notes []string       // files that are not rolled back to it, and why, one line each
	Files journal.Config // those that are, if the engine chose them; else those of Around

	Rebuilt bool // the trial restore has succeeded

	OnNodes *NodesCost // nil if this process has done the work
}

// NodesCost is the run time that a program on several nodes has lost to checkpoints, as its cluster estimates it.
type NodesCost struct {
	Stored time.Duration // to the one that was stored, with its copy
	Since  time.Duration // to all since the previous NodesCost, also those that stayed on the nodes
	Nodes  int
}

// Scratcher is a Program that knows its node-local files.
type Scratcher interface {
	// UnsavedScratch estimates how many bytes of them have changed since the last checkpoint.
	UnsavedScratch(ctx context.Context) (int64, error)
	// CreatedScratch lists those that it has created or written, outside of Around.Temp.
	CreatedScratch(ctx context.Context) ([]string, error)
}
