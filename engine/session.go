// Package engine orders the checkpoints, rollbacks and restarts of one pod, for a cluster and for a single program
// alike. A [Session] takes its participants through each step: the callbacks of the programs, the file journal, and
// the processes.
//
//	checkpoint   Prepare  Freeze  CaptureSend  CaptureRecv  Resume  Write  Commit     at any point: Abandon
//	rollback     Stop     (files go back)  Rollback  Release
//	restart      (files go back, restart.Pod builds the processes)  Restore  Release
//
// The supervisor of a pod calls one step for each request of the leader, which puts a barrier after it. A single
// program's steps are called in a row.
package engine

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/engine/callbacks"
	"github.com/lampause/lampause/engine/handlers"
	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel/devices"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/socket"
	"github.com/lampause/lampause/process/wishes"
)

// Journal is the file journal as a participant. Its methods are those of undo.Driver.
type Journal interface {
	StopWrites(ctx context.Context, pod undo.Frozen, writers []witness.Writer) error
	StopWritesAgain(ctx context.Context, pod undo.Frozen) error
	Begin(ctx context.Context, e, oldest job.Epoch, writers []witness.Writer) (job.Stay, error)
}

// Config is what a Session needs. All fields are required.
type Config struct {
	// Pod lacks what New derives from the other fields.
	Pod pause.Config
	// Unattended says that the pod belongs to a job, which takes many checkpoints and is restarted without its user,
	// who could bring temporary files along or decide about connections to local services.
	Unattended bool

	Ranks    func() ([]pause.Rank, []pause.External, error) // asked before each freeze
	Init     func() int                                     // the pid of the init above them
	Handlers handlers.Client                                // in that init

	Files      journal.Config
	Journal    Journal
	Identities func(context.Context, undo.Frozen, undo.Return) ([]job.Note, error) // as undo.Identities.Restore
	Callbacks  *callbacks.Programs
}

// Session drives one pod. Its steps are called one at a time, except that Write may outlast its checkpoint. A step
// that fails leaves the processes as they were, unless it says otherwise.
type Session struct {
	// Pod is there for what is no step, such as surveys of memory.
	Pod *pause.Pod

	cfg     Config
	checker checker
	relief  *reliever
	stood   atomic.Int64 // ns for which the processes have waited for the image since Resume

	taking  atomic.Pointer[attempt] // the newest checkpoint
	rebuilt *restart.Pod            // from Restore to Release
	event   wishes.Event            // what Release tells the callbacks
}

// New returns the session of a pod. Close it when the processes are gone, or to detach from them.
func New(cfg Config) *Session {
	s := &Session{cfg: cfg}
	p := cfg.Pod
	p.Removed, p.KeepInputs = journal.Removed, true
	p.HiddenLinks = func(open string) uint64 { return journal.CountLinks(cfg.Files, open) }
	p.Whole, p.Servers = cfg.Unattended, cfg.Unattended
	p.NoTracking = !cfg.Unattended // a single checkpoint gains nothing, and would clear the marks of a job
	if cfg.Unattended {
		p.Lingered = func(stood time.Duration) { s.stood.Add(int64(stood)) }
	}
	s.Pod = pause.New(p)
	s.relief = newReliever(s.Pod)
	return s
}

// Run looks after the pod between steps, until ctx ends. It frees the copies of memory when the processes need the
// room, and warns of the first process that opens a GPU.
func (s *Session) Run(ctx context.Context, warn func(text string)) {
	var watching sync.WaitGroup
	watching.Go(func() { devices.WatchGPUs(ctx, s.cfg.Callbacks.Processes, warn) })
	s.relief.run(ctx)
	watching.Wait()
}

// Callbacks returns those of Config.
func (s *Session) Callbacks() *callbacks.Programs { return s.cfg.Callbacks }

// FindRanks tells Pod what belongs to it now. The steps do that themselves.
func (s *Session) FindRanks() error {
	ranks, externals, err := s.cfg.Ranks()
	if err == nil {
		s.Pod.SetRanks(ranks, externals)
	}
	return err
}

// Preflight stops the processes for a moment, and reports every obstacle to a checkpoint.
func (s *Session) Preflight(ctx context.Context) (*pause.Report, error) {
	if err := s.FindRanks(); err != nil {
		return nil, err
	}
	return s.Pod.Preflight(ctx)
}

// Frozen returns the processes while a step has left them frozen.
func (s *Session) Frozen() []*ptrace.Frozen {
	if s.rebuilt != nil {
		return s.rebuilt.Processes.Frozen()
	}
	return pause.Frozen(s.Pod)
}

func (s *Session) frozenPod() undo.Frozen {
	return undo.Frozen{Init: s.cfg.Init(), Handlers: s.cfg.Handlers, Processes: s.Frozen()}
}

// Close detaches from every process, and kills those that were restored and not released.
func (s *Session) Close() error { return errors.Join(s.Discard(), s.Pod.Close()) }

// Transient reports whether err is a refusal after which another try may succeed.
func Transient(err error) bool {
	if no, ok := errors.AsType[*pause.Refusal](err); ok {
		return no.Retry
	}
	if flow, ok := errors.AsType[*socket.Refusal](err); ok {
		return flow.Retry()
	}
	return errors.Is(err, podapi.ErrRetry)
}
