// Package engine captures the ranks of a pod and puts them back. It combines pause, which handles
// live processes, migrate, which rebuilds lost ones, and process/socket, which handles the
// connections between them. podapi defines the order of the operations.
package engine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/checkpoint"
	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/scratch"
	"github.com/lampause/lampause/process/socket"
)

// Config is what an Engine needs. All fields but Identities are required.
type Config struct {
	Pod       podapi.PodSpec
	Ranks     func() []Rank
	Processes Processes
	Lingered  func(stood time.Duration) // as in pause.Config
	Guard     func() process.Guard      // likewise
	Undone    func(path string) bool    // likewise
	Scratch   *scratch.Tracker          // likewise
	Overdue   func() bool               // the lease ran out so long ago that the pod may have been replaced
	Streams   *socket.Streams
	Log       zerolog.Logger

	Identities func() (*fileid.Table, error) // as in pause.Config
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
	Strays() ([]int, error)
	Moved(r job.Rank, affinity []uint64) []uint64 // translates an affinity to this node
}

// Engine captures and puts back the ranks of a pod. It is used by one goroutine at
// a time, except Run. An operation that fails leaves the ranks as they
// were, unless it says otherwise.
type Engine struct {
	cfg     Config
	pod     *pause.Pod
	images  *image.JobDir
	memory  atomic.Pointer[memoryImages] // of a move from a node whose disk takes no image
	checker checkpoint.Checker
	standby *Standby
	relief  *checkpoint.Reliever

	live       bool                    // the checkpoint under way is that of a move
	epoch      job.Epoch               // of the checkpoint under way
	locks      []pause.Lock            // at its freeze
	bytes      int64                   // of memory that it has captured
	common     *podapi.CommonRoom      // see ShareRoom
	replicated bool                    // see ExpectReplica
	ranks      atomic.Pointer[[]Rank]  // at its freeze
	loading    atomic.Pointer[loading] // between Load and Rollback or Restore; Close may take it at any time
	rebuilt    *rebuilding             // between Restore and Release

	returned undo.Return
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
	e := &Engine{
		cfg: cfg, images: images, standby: newStandby(&cfg, images),
		pod: checkpoint.NewPod(pause.Config{
			Job: p.Job, Pod: p.Placement.Pod, Node: p.Node, Incarnation: p.Incarnation,
			Streams: cfg.Streams, Files: job.FilePolicy(p.Spec.Files), Backing: backing, Polled: p.Polled, Log: cfg.Log,
			Temporary: []string{private}, Own: []string{private}, Scratch: cfg.Scratch, Lingered: cfg.Lingered, SharedDir: sharedDir, Alone: sharedDir == nil,
			Undone: cfg.Undone, Guard: cfg.Guard, Permit: cfg.permit, ImagesInMemory: images.InMemory(), Started: time.Now(),
			Identities: cfg.Identities, PIDs: func(ctx context.Context) (procfs.PIDs, error) { return restart.ReadPIDs(ctx, cfg.Processes) },
			Fatal: true, // else they run until pod-init has died too, perhaps without a lease
		}, files, true),
	}
	e.relief = checkpoint.NewReliever(e.pod)
	return e, nil
}

// Run frees the copies of memory when the ranks need the memory, until ctx ends. It never waits for an op, and
// ignores its second argument.
func (e *Engine) Run(ctx context.Context, _ func(context.Context, func(context.Context) error) error) error {
	e.relief.Run(ctx)
	return ctx.Err()
}

// setRanks passes the list of ranks to pause. Ranks that have ended are not part of a checkpoint;
// the supervisor remembers how they ended.
func (e *Engine) setRanks(ranks []Rank) error {
	var list []pause.Rank
	var given []pause.External
	for _, m := range ranks {
		if m.PID == 0 {
			continue
		}
		list = append(list, pause.Rank{Rank: m.Rank, PID: m.PID})
		for name, f := range m.Given {
			var st unix.Stat_t
			if err := unix.Fstat(pid1.FD(f), &st); err != nil {
				return fmt.Errorf("%s of rank %d: %w", name, m.Rank, err)
			}
			given = append(given, pause.External{Name: name, Rank: m.Rank, Dev: st.Dev, Ino: st.Ino})
		}
	}
	e.pod.SetRanks(list, given)
	return nil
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
	if checkpoint.Transient(err) {
		return fmt.Errorf("%w: %w", err, podapi.ErrRetry)
	}
	return err
}

// Freeze stops all ranks for a checkpoint of an epoch, and counts the TCP ends
// of each.
//
// Expected errors: podapi.ErrRetry, wrapped; the ranks run on.
func (e *Engine) Freeze(ctx context.Context, epoch job.Epoch) (podapi.PhaseReply, map[job.Rank]int, error) {
	return e.freeze(ctx, epoch, false)
}

// FreezeLive is Freeze for the epoch of a move (podapi.PhaseRequest.Live).
func (e *Engine) FreezeLive(ctx context.Context, epoch job.Epoch) (podapi.PhaseReply, map[job.Rank]int, error) {
	return e.freeze(ctx, epoch, true)
}

func (e *Engine) freeze(ctx context.Context, epoch job.Epoch, live bool) (podapi.PhaseReply, map[job.Rank]int, error) {
	ranks := e.cfg.Ranks()
	e.ranks.Store(&ranks)
	if err := e.setRanks(ranks); err != nil {
		return podapi.PhaseReply{}, nil, err
	}
	if err := e.refuseStrays(); err != nil {
		return podapi.PhaseReply{}, nil, markRetry(err)
	}
	e.epoch, e.live = epoch, live
	freeze := e.pod.Freeze
	if live {
		freeze = e.pod.FreezeStill
	}
	r, err := freeze(ctx, epoch)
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

// Writers lists the files that the frozen ranks have open for writing.
func (e *Engine) Writers() ([]pause.Writer, error) { return e.pod.Writers() }

// Frozen returns the processes between Freeze and CaptureSend, or between Restore and Release.
func (e *Engine) Frozen() []*ptrace.Frozen {
	if e.rebuilt != nil {
		return e.rebuilt.pod.Processes.Frozen()
	}
	return pause.Frozen(e.pod)
}

// BetweenSteps is that of pause.Pod. Safe from any goroutine.
func (e *Engine) BetweenSteps(do func(freeze func(context.Context, []int) (frozen []*ptrace.Frozen, hung []int)) error) error {
	return e.pod.BetweenSteps(do)
}

// Returned describes the rollback or restore that has just succeeded.
func (e *Engine) Returned() undo.Return { return e.returned }

// Locks lists the file locks of the frozen ranks.
func (e *Engine) Locks() []pause.Lock { return e.locks }

// CaptureSend copies send queues and starts to copy memory.
func (e *Engine) CaptureSend(ctx context.Context) (podapi.PhaseReply, error) {
	return outcome(e.pod.CaptureSend(ctx, e.epoch))
}

// CaptureRecv copies receive queues and ends the copy of memory; reply: Bytes.
func (e *Engine) CaptureRecv(ctx context.Context) (podapi.PhaseReply, *socket.Pairing, error) {
	var pairing *socket.Pairing
	r, err := e.pod.CaptureRecv(ctx, e.epoch)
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
	defer e.relief.LookNow()
	return outcome(e.pod.Resume(ctx, e.epoch, peers))
}

// ShareRoom tells the next Write who else writes to its file system.
func (e *Engine) ShareRoom(c *podapi.CommonRoom) { e.common = c }

// ExpectReplica tells the next Write whether a replica will be read from its image, which then is its read-back.
func (e *Engine) ExpectReplica(will bool) { e.replicated = will }

// Write stores what was captured, and the pod's other state at the epoch: extra, and the counts of
// the standard streams. It runs concurrently with the ranks, and stops early when ctx ends.
func (e *Engine) Write(ctx context.Context, epoch job.Epoch, extra []byte, counts []image.StdioCount) (job.Written, error) {
	write := e.pod.Write
	if e.live {
		write = e.writeHollow
	}
	o := image.Options{Direct: true, Modest: true, Memory: pause.Memory, ReadBack: &e.checker.ReadBack, Replicated: e.replicated && !e.live}
	if c := e.common; c != nil {
		if o.Last = c.Last; !c.Last { // no program needs the room that a failed attempt would take
			o.Own, o.Others = e.bytes, c.Memory-e.bytes
		}
	}
	w, err := write(ctx, epoch, e.images, o, pause.Extra{Stdio: counts, PMI: extra})
	if err != nil && e.common != nil {
		return job.Written{}, markRetry(e.images.ExplainFull(err, "")) // the client knows its option
	}
	if err != nil {
		return job.Written{}, markRetry(e.images.Explain(err))
	}
	return *w, nil
}

// Copies returns the size of the copies of the ranks' memory, in bytes.
func (e *Engine) Copies() int64 { return e.pod.Copies() }

// Commit makes what was captured the state to return to.
func (e *Engine) Commit(ctx context.Context, epoch job.Epoch) error {
	return e.pod.Commit(ctx, epoch)
}

// Abandon lets the ranks go on if they are frozen and forgets what was captured
// since the last commit.
func (e *Engine) Abandon(ctx context.Context, epoch job.Epoch) error {
	defer e.relief.LookNow()
	return errors.Join(e.pod.Abandon(ctx, epoch), e.memory.Swap(nil).close())
}

// Stop freezes all ranks for a recovery, whatever they do; reply: LostRanks that
// are gone.
func (e *Engine) Stop(ctx context.Context) (podapi.PhaseReply, error) {
	if e.rebuilt != nil { // restored, not yet released: frozen already
		return podapi.PhaseReply{}, errors.New("the pod was rebuilt for another attempt and is to be replaced")
	}
	if err := e.loading.Swap(nil).drop(); err != nil {
		return podapi.PhaseReply{}, err
	}
	if err := e.setRanks(e.cfg.Ranks()); err != nil {
		return podapi.PhaseReply{}, err
	}
	r, err := outcome(e.pod.Stop(ctx))
	if err == nil {
		err = e.endStrays()
	}
	e.relief.Relieve() // the ranks may have been larger at the epoch
	e.relief.LookNow() // a stall may have been under way
	return r, err
}

// Rollback sets stopped ranks back to the newest commit; reply: LostRanks that
// could not be put back, with an error.
func (e *Engine) Rollback(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	e.loading.Swap(nil).wait(ctx)
	r, err := e.pod.Rollback(ctx, q.Epoch, uint64(q.Incarnation))
	reply, err := outcome(r, err)
	if err == nil {
		e.returned = undo.Return{Record: r.Identities, Epoch: q.Epoch}
		reply.Notes = append(reply.Notes, e.pod.EditedInputs(ctx, e.cfg.Pod.Spec.FilesExempt)...)
	}
	return reply, err
}

// Release lets rolled back or restored ranks go on. With stopped, they are left stopped as by
// SIGSTOP, without executing anything first.
func (e *Engine) Release(ctx context.Context, stopped bool) (podapi.PhaseReply, error) {
	if e.rebuilt == nil && stopped {
		return outcome(e.pod.ReleaseStopped(ctx))
	}
	if e.rebuilt == nil {
		return outcome(e.pod.Release(ctx))
	}
	if err := e.rebuilt.pod.Release(ctx, stopped); err != nil {
		return podapi.PhaseReply{}, err
	}
	e.rebuilt = nil
	return podapi.PhaseReply{}, nil
}

// Close detaches from every process, frozen copies included, so that the pod can end.
func (e *Engine) Close() error {
	err := errors.Join(e.loading.Swap(nil).drop(), e.standby.close(), e.memory.Swap(nil).close())
	if e.rebuilt != nil {
		err = errors.Join(err, e.rebuilt.undo())
		e.rebuilt = nil
	}
	return errors.Join(err, e.pod.Close())
}

// Restore rebuilds ranks from the image of an epoch, and returns them with their new process numbers.
// accept receives the extra that was passed to Write, before the ranks get their descriptors.
func (e *Engine) Restore(ctx context.Context, q podapi.PhaseRequest, accept func(extra []byte) error) (podapi.PhaseReply, []Rank, error) {
	var reply podapi.PhaseReply
	if e.rebuilt != nil { // left from an attempt that failed elsewhere
		if err := e.rebuilt.undo(); err != nil {
			return reply, nil, err
		}
		e.rebuilt = nil
	}
	b, err := e.rebuild(ctx, order{q, accept})
	if err != nil {
		return reply, nil, err
	}
	e.rebuilt, e.returned = b, undo.Return{Record: b.from.manifest.Identities, Epoch: q.Epoch, Rebuilt: true}
	reply.TimesMS = map[string]float64{}
	if procs := b.pod.Processes; procs != nil {
		reply.Bytes, reply.Notes = procs.Bytes, b.pod.Notes()
		reply.TimesMS = b.pod.TimesMS()
	}
	if q.OnConflict == job.ConflictLeave { // at a restart the user has decided
		reply.Notes = append(reply.Notes, e.pod.EditedInputs(ctx, e.cfg.Pod.Spec.FilesExempt)...)
	}
	return reply, b.from.ranks, nil
}
