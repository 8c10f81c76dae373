// Package podengine carries out the leader's requests on the engine.Session of a pod. It adds what only a cluster has:
// standbys, memory that is loaded while a recovery waits for the fence, and the images of a move.
package podengine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/engine/callbacks"
	"github.com/lampause/lampause/engine/handlers"
	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/scratch"
	"github.com/lampause/lampause/process/socket"
)

// Config is what an Engine needs. All fields are required.
type Config struct {
	Pod       podapi.PodSpec
	Ranks     func() []Rank
	Processes Processes
	Journal   *undo.Driver
	Callbacks *callbacks.Programs
	Scratch   *scratch.Tracker // as in pause.Config
	Overdue   func() bool      // the lease ran out so long ago that the pod may have been replaced
	Streams   *socket.Streams
	Log       zerolog.Logger
}

// Rank is a rank as the engine sees it.
type Rank struct {
	Rank  job.Rank
	PID   int // in this process' /proc; 0: ended, or not built yet
	Inner int // in the pod
	// Given are the descriptors that come from the supervisor, by name
	// ("stdin", "stdout", "stderr", "pmi"). They are not stored in an image
	// but made anew.
	Given map[string]*os.File
}

// Processes starts the seeds from which the engine builds ranks, and lists the processes left behind
// in the pod that belong to no rank.
type Processes interface {
	Start(ctx context.Context, spec pid1.Spec, files ...*os.File) (pid1.Process, error)
	SetClocks(ctx context.Context, to pid1.Clocks) (note string, err error)
	witness.Asker
	InitPID() int
	Strays() ([]int, error)
	Moved(r job.Rank, affinity []uint64) []uint64 // translates an affinity to this node
}

// Engine captures and puts back the ranks of a pod. It is used by one goroutine at
// a time. An operation that fails leaves the ranks as they
// were, unless it says otherwise.
type Engine struct {
	cfg     Config
	session *engine.Session
	images  *image.JobDir
	memory  atomic.Pointer[memoryImages] // of a move from a node whose disk takes no image
	standby *Standby

	live    bool                    // the checkpoint under way is that of a move
	locks   []pause.Lock            // at its freeze
	bytes   int64                   // of memory that it has captured
	ranks   atomic.Pointer[[]Rank]  // at its freeze
	loading atomic.Pointer[loading] // between Load and Rollback or Restore; Close may take it at any time
}

// private is the pod's private directory, which contains $TMPDIR of the ranks.
const private = "/dev/shm"

// permit keeps a slow rollback or restore from cutting off what the pod's successor has written since.
func (c *Config) permit(path string) error {
	if c.Overdue() && !job.Within(path, []string{private}) {
		return fmt.Errorf("%s is left as it is: the lease of the pod has run out", path)
	}
	return nil
}

// New returns the engine of a pod.
func New(cfg Config) (*Engine, error) {
	p := &cfg.Pod
	images, err := image.OpenJob(p.ImageDir, p.Job)
	if err != nil {
		return nil, err
	}
	backing, err := pause.ParseBacking(p.Spec.Backing)
	if err != nil {
		return nil, errors.Join(err, images.Close())
	}
	files := journal.Config{Dirs: p.Spec.FilesDirs, Key: p.Spec.FilesKey}
	var sharedDir func() string
	if p.Standby || len(p.Layout) > 1 {
		sharedDir = func() string { return journal.SharedDir(files) }
	}
	e := &Engine{cfg: cfg, images: images, standby: newStandby(&cfg, images)}
	identities := &undo.Identities{Files: cfg.Journal.Files}
	e.session = engine.New(engine.Config{
		Pod: pause.Config{
			Job: p.Job, Pod: p.Placement.Pod, Node: p.Node, Incarnation: p.Incarnation,
			Streams: cfg.Streams, Files: job.FilePolicy(p.Spec.Files), Backing: backing, Polled: p.Polled, Log: cfg.Log,
			Temporary: []string{private}, Own: []string{private}, Scratch: cfg.Scratch, SharedDir: sharedDir, Alone: sharedDir == nil,
			Undone: cfg.Journal.Undone, Guard: cfg.Journal.Guard, Permit: cfg.permit, ImagesInMemory: images.InMemory(), Started: time.Now(),
			Identities: identities.Table, Times: identities.Times,
			PIDs:  func(ctx context.Context) (procfs.PIDs, error) { return restart.ReadPIDs(ctx, cfg.Processes) },
			Fatal: true, // else they run until pod-init has died too, perhaps without a lease
		},
		Unattended: true, Ranks: func() ([]pause.Rank, []pause.External, error) { return listRunning(cfg.Ranks()) }, Init: cfg.Processes.InitPID,
		Handlers: handlers.Client{Init: cfg.Processes}, Files: cfg.Journal.Files, Journal: cfg.Journal, Identities: identities.Restore, Callbacks: cfg.Callbacks,
	})
	return e, nil
}

// Session is there for the steps to which a cluster adds nothing.
func (e *Engine) Session() *engine.Session { return e.session }

// listRunning describes ranks for a Session. Ranks that have ended are not part of a checkpoint;
// the supervisor remembers how they ended.
func listRunning(ranks []Rank) (list []pause.Rank, given []pause.External, _ error) {
	for _, m := range ranks {
		if m.PID == 0 {
			continue
		}
		list = append(list, pause.Rank{Rank: m.Rank, PID: m.PID})
		for name, f := range m.Given {
			var st unix.Stat_t
			if err := unix.Fstat(pid1.FD(f), &st); err != nil {
				return nil, nil, fmt.Errorf("%s of rank %d: %w", name, m.Rank, err)
			}
			given = append(given, pause.External{Name: name, Rank: m.Rank, Dev: st.Dev, Ino: st.Ino})
		}
	}
	return list, given, nil
}

// outcome turns a report of pause into a reply.
func outcome(r *pause.Report, err error) (podapi.PhaseReply, error) {
	var out podapi.PhaseReply
	if r != nil {
		out = podapi.PhaseReply{TimesMS: r.TimesMS, Bytes: r.Bytes, Backing: r.Backing, LostRanks: r.LostRanks, Notes: r.Notes, Held: r.Held}
	}
	return out, markRetry(err)
}

// markRetry marks a refusal with podapi.ErrRetry if trying again may succeed.
func markRetry(err error) error {
	if engine.Transient(err) && !errors.Is(err, podapi.ErrRetry) {
		return fmt.Errorf("%w: %w", err, podapi.ErrRetry)
	}
	return err
}

// Freeze stops all ranks for the checkpoint of q, and counts the TCP ends of each.
//
// Expected errors: podapi.ErrRetry, wrapped; the ranks run on.
func (e *Engine) Freeze(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, map[job.Rank]int, error) {
	e.ranks.Store(new(e.cfg.Ranks()))
	if err := e.refuseStrays(); err != nil {
		return podapi.PhaseReply{}, nil, markRetry(err)
	}
	mode := engine.Continue
	if e.live = q.Live; q.Live {
		mode = engine.Move
	}
	r, err := e.session.Freeze(ctx, q.Epoch, mode)
	ends := map[job.Rank]int{}
	if r != nil {
		e.locks = r.Locks
		for _, m := range r.Marks {
			ends[m.Rank]++
		}
	}
	reply, err := outcome(r, err)
	return reply, ends, err
}

// Locks lists the file locks of the frozen ranks.
func (e *Engine) Locks() []pause.Lock { return e.locks }

// CaptureSend is that of the Session.
func (e *Engine) CaptureSend(ctx context.Context, oldest job.Epoch) (podapi.PhaseReply, error) {
	return outcome(e.session.CaptureSend(ctx, oldest))
}

// CaptureRecv copies receive queues and ends the copy of memory; reply: Bytes.
func (e *Engine) CaptureRecv(ctx context.Context) (podapi.PhaseReply, *socket.Pairing, error) {
	var pairing *socket.Pairing
	r, err := e.session.CaptureRecv(ctx)
	if err == nil {
		pairing, err = socket.NewPairing(r.Marks)
	}
	reply, err := outcome(r, err)
	e.bytes = reply.Bytes
	return reply, pairing, err
}

// Resume lets the ranks go on; what was captured stays for Write. peers are the
// marks of the other ends, from socket.Pairing.Peers.
//
// Expected errors: socket.ErrTorn; the ranks stay frozen until a recovery.
func (e *Engine) Resume(ctx context.Context, peers []socket.Mark) (podapi.PhaseReply, error) {
	return outcome(e.session.Resume(ctx, peers))
}

// Abandon lets the ranks go on if they are frozen and forgets what was captured
// since the last commit.
func (e *Engine) Abandon(ctx context.Context, epoch job.Epoch) error {
	return errors.Join(e.session.Abandon(ctx, epoch), e.memory.Swap(nil).close())
}

// Stop freezes all ranks for a recovery, whatever they do; reply: LostRanks that
// are gone.
func (e *Engine) Stop(ctx context.Context) (podapi.PhaseReply, error) {
	if err := e.loading.Swap(nil).drop(); err != nil {
		return podapi.PhaseReply{}, err
	}
	r, err := outcome(e.session.Stop(ctx))
	if err == nil {
		err = e.endStrays()
	}
	return r, err
}

// Rollback sets stopped ranks back to the newest commit; reply: LostRanks that
// could not be put back, with an error.
func (e *Engine) Rollback(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	e.loading.Swap(nil).wait(ctx)
	return outcome(e.session.Rollback(ctx, q.Epoch, uint64(q.Incarnation)))
}

// Release is that of the Session.
func (e *Engine) Release(ctx context.Context, stopped bool) (podapi.PhaseReply, error) {
	return outcome(e.session.Release(ctx, stopped))
}

// Close detaches from every process, frozen copies included, so that the pod can end.
func (e *Engine) Close() error {
	return errors.Join(e.loading.Swap(nil).drop(), e.standby.close(), e.memory.Swap(nil).close(), e.session.Close())
}

// Restore rebuilds ranks from the image of an epoch, and returns them with their new process numbers.
// accept receives the extra that was passed to Write, before the ranks get their descriptors.
func (e *Engine) Restore(ctx context.Context, q podapi.PhaseRequest, accept func(extra []byte) error) (podapi.PhaseReply, []Rank, error) {
	var reply podapi.PhaseReply
	if err := e.session.Discard(); err != nil { // left from an attempt that failed elsewhere
		return reply, nil, err
	}
	b, err := e.rebuild(ctx, order{q, accept})
	if err != nil {
		return reply, nil, err
	}
	if procs := b.pod.Processes; procs != nil {
		reply.Bytes, reply.TimesMS = procs.Bytes, b.pod.TimesMS()
	}
	reply.Notes, err = e.session.Restore(ctx, &b.pod, b.from.manifest)
	if q.OnConflict == job.ConflictLeave { // at a restart the user has decided
		reply.Notes = append(reply.Notes, e.session.Pod.EditedInputs(ctx, e.cfg.Pod.Spec.FilesExempt)...)
	}
	return reply, b.from.ranks, err
}
