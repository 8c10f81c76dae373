package pause

import (
	"context"
	"errors"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/kernel/tasktime"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/rollback"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/container"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/scratch"
	"github.com/lampause/lampause/process/socket"
)

// Errors of the steps; match with errors.Is.
var (
	// ErrOrder means that a step is not legal in the pod's state.
	ErrOrder = errors.New("step out of order")
	// ErrUnknownEpoch means that the pod keeps no state of the requested epoch.
	ErrUnknownEpoch = errors.New("epoch is not kept here")
	// ErrLost means that a rank could not be put back and must be restored from its image;
	// Report.LostRanks names the ranks.
	ErrLost = rollback.ErrLost
)

// Config configures a Pod.
type Config struct {
	Job         job.ID
	Pod         job.PodIndex
	Node        job.NodeID
	Incarnation job.Incarnation

	// Root is the file tree in which a restart will open the files; empty means
	// that of the processes.
	Root string

	// Stdio makes the pod detect standard streams whose other end is outside, so that SetRanks need not name them.
	Stdio bool

	// Temporary lists directories that are local to each machine, such as /tmp. What the ranks use there
	// (files up to image.SpareLimit) is kept in case it is missing at a restart.
	Temporary []string
	// Own lists the temporary directories that only the ranks use: all their contents belong to the
	// image, and a rollback restores them.
	Own []string
	// Whole keeps the files in Own whatever their size; otherwise image.SpareLimit applies to them too.
	// It also keeps the other temporary files that are open for writing, which nobody else could provide.
	Whole bool
	// Scratch, with Whole, names further files that are kept. It may be nil.
	Scratch *scratch.Tracker
	// Durable lists directories that a restart will find although they are below Temporary: Whole leaves them out.
	Durable []string
	// Identities returns the table through which the processes see their files, for images. It may be nil.
	Identities func() (*fileid.Table, error)
	// Times returns that through which they see their CPU times and start times. It may be nil.
	Times func() (tasktime.Table, error)
	// PIDs describes the pid namespace of the processes, for images. It may be nil.
	PIDs func(context.Context) (procfs.PIDs, error)

	// KeepInputs puts copies of the user's programs, libraries and small input files into the images, for the
	// case that they are replaced. Epochs share these copies.
	KeepInputs bool
	// ReuseInputs lets the first image share large copies with the newest one in its directory, whoever wrote that.
	ReuseInputs bool
	// Started is a time before the processes started. Files that they have open for reading and writing count as
	// inputs if they were last written before it. Zero: none does.
	Started time.Time

	// Servers says that a connection to a unix socket outside is no obstacle: a recovery resets it. One to a
	// name service never is, and comes back closed. For TCP, see socket.Streams.Within.
	Servers bool

	// ImagesInMemory says that images and replicas are stored on a file system in memory: copies leave
	// room for them.
	ImagesInMemory bool

	// Fatal has ranks that are frozen die with this process, instead of running on.
	Fatal bool

	Sys     *kernel.Sys     // nil: plain kernel calls
	Streams *socket.Streams // nil: TCP sockets are obstacles

	// Files says what a rollback does with regular files that the ranks have open: "truncate" (default,
	// also "undo"; offset and length back), "seek" (offset only), "verify" (a file changed since is an
	// error), "save" (a checkpoint keeps the contents of files open for writing, a rollback puts them
	// back). Otherwise Report.Notes lists the files that were overwritten.
	Files job.FilePolicy

	// Undone reports whether the caller restores a file before a rollback; such files get no notes. Nil: none.
	Undone func(path string) bool
	// Permit is asked before a rollback writes to a file. After a refusal the ranks are lost.
	Permit process.Permit
	// Guard is asked in each rollback, before and after Undo. Nil: the zero Guard.
	Guard func() process.Guard
	// Undo restores those files. A rollback calls it after all checks that could refuse the rollback.
	// After an error the ranks are lost. Nil: the files were restored beforehand.
	Undo func(ctx context.Context) error
	// Removed returns the name under which a checkpoint records a file that the ranks removed but still have
	// open, and that was temporarily moved to path; "" for all other files. Nil: there are no such files.
	Removed func(path string) string
	// HiddenLinks counts the hard links that the caller holds to an open file, such as /proc/123/fd/5. A file without
	// other links counts as deleted. Nil: none.
	HiddenLinks func(open string) uint64
	// SharedDir returns a directory that all pods of the job see and may create, or "". Deleted files that several
	// pods have open are restored there. CaptureSend must then follow the Freeze of all pods. May be nil.
	SharedDir func() string
	// Alone says that the job has no other pod, which could write to a file while the ranks linger.
	Alone bool

	// Budget bounds the buffers and forks of all ranks together, in bytes; 0 means up to three
	// quarters of the memory that is available when a checkpoint begins.
	Budget int64

	// Polled is a limit of the batch system that copies and forks have to respect, like that of a control group.
	Polled job.PolledLimit

	// Backing says whether memory is copied in the stall, or written from a fork; empty means BackingAuto.
	Backing Backing

	// Lingered, if set, lets the ranks stay frozen after Resume until Write has read the memory for which the buffer
	// has no room. It is called when they go on, with the time they stood, and must not call the Pod.
	Lingered func(stood time.Duration)

	// NoTracking copies and restores all memory every time, instead of only the dirty pages.
	NoTracking bool

	// Workers is how many goroutines copy the memory of one process; 0 means that all processes share one for
	// each core.
	Workers int

	Log zerolog.Logger
}

// Rank is a rank of the pod: the process that was started for it.
type Rank struct {
	Rank job.Rank
	PID  int // as the supervisor sees it
}

// External is a file that the supervisor gave to a rank and keeps the other end of: stdio, the PMI
// socket. Such descriptors are named in the image and not stored. It is recognised by device and inode,
// as fstat reports them.
type External struct {
	Name string // "stdin", "stdout", "stderr", "pmi"
	Rank job.Rank
	Dev  uint64
	Ino  uint64

	// Inherited says that it is no standard stream, wherever the processes have it now.
	Inherited bool
	// FD, unless 0, is a descriptor of the caller. Only its open file description is external then: the processes
	// may open the same file themselves, with another offset.
	FD int
}

// Report is the result of a step.
type Report struct {
	Marks     []socket.Mark      // TCP ends: Freeze, CaptureSend, CaptureRecv, Stop
	TimesMS   map[string]float64 // parts of the step
	Bytes     int64              // Freeze: anonymous and shared memory; CaptureRecv: memory and scratch files kept of the epoch; Rollback: memory put back
	Copied    int64              // CaptureRecv: memory copied for it, the rest had not changed
	Backing   string             // CaptureRecv: how the memory was kept, and why
	Held      bool               // CaptureRecv: not all was copied: without Config.Lingered, Write before Resume; Resume: the ranks linger
	LostRanks []job.Rank         // Rollback: ranks that must be restored from their images
	Obstacles []string           // Preflight
	Unfit     []string           // Preflight: the obstacles that also prevent a rollback: all but descriptors
	Locks     []Lock             // Freeze
	Notes     []job.Note         // Rollback: what is not as it was at the epoch

	Identities *fileid.Record // Rollback: of the files at the epoch
	Times      tasktime.Table // Rollback: at the epoch
}

// Extra is what the supervisor adds to a manifest: its own state at the epoch.
type Extra struct {
	Stdio []image.StdioCount
	PMI   []byte
	CPUs  []int
}

// Refusal is the error of a checkpoint that cannot be carried out. The ranks stay as they were, running
// or frozen. Obstacles has at least one line for the user; Retry says that a later checkpoint may succeed.
type Refusal = tree.Refusal

// undoesFirst reports whether the caller puts the files back itself, between Stop and Rollback.
func (c *Config) undoesFirst() bool { return c.Undone != nil && c.Undo == nil }

// StdioNames returns the External names of the standard streams, by descriptor number.
func StdioNames() [3]string { return fdkind.StdioNames() }

// IsServer reports whether a process serves a container's files, and so is never frozen.
func IsServer(pid int) bool { return container.IsServer(pid) }
