package pause

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/inputs"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/scratch"
	"github.com/lampause/lampause/process/socket"
)

// Pod checkpoints and rolls back the ranks of one pod. Make one with New, tell
// it the ranks with SetRanks, Close it when the ranks are gone.
type Pod struct {
	cfg    Config
	open   func(*image.JobDir, job.Epoch, job.PodIndex) (*image.Reader, error)       // may hang with the disk: never called under mu
	create func(*image.JobDir, image.Identity, image.Options) (*image.Writer, error) // likewise

	pool  *memory.Pool
	files *inputs.Cache

	writeDue time.Duration // how long ranks may linger for a Write that does not come

	mu        sync.Mutex // held during a step; guards the fields below
	state     State
	tree      *tree.Tree // the processes
	externals []External
	tentative *keptEpoch            // of state.Tentative
	committed *keptEpoch            // of state.Committed
	inventory *fdtable.Table        // of the stall under way
	sockets   *socket.Set           // likewise; nil without Streams
	lingering time.Time             // since when the ranks linger (stand.go); zero if they do not
	back      *socket.Restored      // the sockets, between Rollback and Release
	reports   map[podapi.Op]*Report // last answer of each op
	written   *job.Written          // answer of the last Write
	history   fdkind.History        // of descriptors
	sharing   fdtable.Sharing       // of deleted files
	outlined  *outlined             // for a standby; nil before the first
	thrift    thrift                // after a checkpoint that gave way
}

// New returns a pod without ranks.
func New(cfg Config) *Pod {
	if cfg.Scratch == nil {
		cfg.Scratch = &scratch.Tracker{}
	}
	procs := tree.New(cfg.Sys, cfg.Fatal)
	return &Pod{
		cfg: cfg, open: (*image.JobDir).Open, create: (*image.JobDir).Create, writeDue: 30 * time.Second, state: State{Phase: Running},
		files: &inputs.Cache{Own: cfg.Own, KeepInputs: cfg.KeepInputs, ImagesInMemory: cfg.ImagesInMemory, Started: cfg.Started},
		tree:  procs, pool: memory.NewPool(procs, cfg.memoryOptions()), reports: map[podapi.Op]*Report{},
		sharing: fdtable.Sharing{Dir: cfg.SharedDir, Pod: fmt.Sprint(int(cfg.Pod))},
	}
}

// SetRanks says which processes are the ranks, and which files they were given from outside. Descendants of a
// rank belong to it; so do orphans, if the ranks are children of the init of a pid namespace below the caller's.
// It replaces the previous list; call it after the ranks have been started or rebuilt.
func (p *Pod) SetRanks(ranks []Rank, externals []External) {
	p.mu.Lock()
	defer p.mu.Unlock()
	roots := make([]tree.Rank, len(ranks))
	for i, r := range ranks {
		roots[i] = tree.Rank(r)
	}
	p.tree.SetRanks(roots)
	p.externals, p.tree.Streams = slices.Clone(externals), map[tree.Stream]job.Rank{}
	for _, x := range externals {
		p.tree.Streams[tree.Stream{Dev: x.Dev, Ino: x.Ino}] = x.Rank
	}
}

// State returns the current state of the pod.
func (p *Pod) State() State {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state
}

// Copies returns how much memory the copies of the processes' memory take, in bytes.
func (p *Pod) Copies() int64 { return p.pool.InUse() }

// Preflight stops the ranks for a moment and reports every obstacle to a
// checkpoint, by name.
func (p *Pod) Preflight(ctx context.Context) (*Report, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state.Phase != Running {
		return nil, fmt.Errorf("pause: preflight in phase %s: %w", p.state.Phase, ErrOrder)
	}
	return p.preflight(ctx)
}

// Freeze begins a checkpoint: every rank is stopped. Report.Marks has the TCP
// ends, without sequence numbers.
//
// Expected errors: ErrOrder; *Refusal. The ranks run on then.
func (p *Pod) Freeze(ctx context.Context, epoch job.Epoch) (*Report, error) {
	return p.do(ctx, Event{podapi.OpFreeze, epoch}, args{})
}

// FreezeHeld is Freeze for a program that must do nothing after its image was taken: it stays frozen
// until Write is done. That costs no memory. Then call Resume or ResumeStopped; or
// kill the processes, which nothing else can wake, and Close.
//
// Expected errors: those of Freeze.
func (p *Pod) FreezeHeld(ctx context.Context, epoch job.Epoch) (*Report, error) {
	return p.do(ctx, Event{podapi.OpFreeze, epoch}, args{held: true})
}

// CaptureSend captures send queues, threads, mappings and descriptors, and starts to copy memory into the buffer.
// The committed epoch is in its image alone from then on. Call it when every pod of the job is frozen.
//
// Expected errors: ErrOrder; *Refusal. The pod stays frozen; Abandon it.
func (p *Pod) CaptureSend(ctx context.Context, epoch job.Epoch) (*Report, error) {
	return p.do(ctx, Event{podapi.OpCaptureSend, epoch}, args{})
}

// CaptureRecv captures receive queues and waits for the copy of memory. Call
// it when every pod has captured its send queues.
//
// Expected errors: those of CaptureSend.
func (p *Pod) CaptureRecv(ctx context.Context, epoch job.Epoch) (*Report, error) {
	return p.do(ctx, Event{podapi.OpCaptureRecv, epoch}, args{})
}

// Resume lets the ranks go on. peers are the marks of the other ends of this
// pod's connections. If memory is short, the ranks of a job go on later: see Config.Lingered.
//
// Expected errors: ErrOrder, also when the epoch is held and not written, without
// Config.Lingered; *Refusal when the marks do not fit (the ranks run
// all the same; Abandon the epoch); socket.ErrTorn (the ranks stay
// frozen until a recovery).
func (p *Pod) Resume(ctx context.Context, epoch job.Epoch, peers []socket.Mark) (*Report, error) {
	return p.do(ctx, Event{podapi.OpResume, epoch}, args{peers: peers})
}

// ResumeStopped is Resume, but leaves the processes stopped as by SIGSTOP: they execute nothing after
// the image was taken. The image does not record that stop.
//
// Expected errors: those of Resume.
func (p *Pod) ResumeStopped(ctx context.Context, epoch job.Epoch, peers []socket.Mark) (*Report, error) {
	return p.do(ctx, Event{podapi.OpResume, epoch}, args{peers: peers, stopped: true})
}

// Write stores the image of the tentative epoch in dir, durably. It is called while the ranks run, or
// before Resume when no connection leaves the pod. If dir also has the image of the committed epoch,
// the two images share the memory that is unchanged.
//
// Expected errors: ErrOrder; *Refusal, also after Relieve; those of image.Writer (disk full, ...).
func (p *Pod) Write(ctx context.Context, epoch job.Epoch, dir *image.JobDir, o image.Options, x Extra) (*job.Written, error) {
	return p.write(ctx, epoch, x, dir, o)
}

// Commit tells the pod that the log has committed the epoch; the state kept for the previous epoch is dropped.
//
// Expected errors: ErrUnknownEpoch.
func (p *Pod) Commit(ctx context.Context, epoch job.Epoch) error {
	_, err := p.do(ctx, Event{podapi.OpCommit, epoch}, args{})
	return err
}

// Abandon gives the epoch up: frozen ranks run on, the copy is dropped. It may
// be called in any phase, also for an epoch that never began.
//
// Expected errors: ErrOrder for a committed epoch.
func (p *Pod) Abandon(ctx context.Context, epoch job.Epoch) error {
	_, err := p.do(ctx, Event{podapi.OpAbandon, epoch}, args{})
	return err
}

// Stop begins a recovery: every rank is stopped, a checkpoint under way is abandoned. Report.Marks has
// the live TCP ends; Report.LostRanks has ranks that are gone.
func (p *Pod) Stop(ctx context.Context) (*Report, error) {
	r, err := p.do(ctx, Event{Op: podapi.OpStop}, args{})
	if err != nil || !p.cfg.undoesFirst() {
		return r, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return r, p.tree.FreeFiles(ctx)
}

// Rollback puts every rank back to the epoch and leaves it frozen. generation numbers the recoveries of the
// job (its incarnation): every pod of the job must get the same number, and no number may be used twice.
//
// Expected errors: ErrOrder; ErrUnknownEpoch; *Refusal, when nothing was touched; ErrLost, with the
// ranks in Report.LostRanks. ErrLost comes with a *Refusal if those ranks were found before the first
// change; otherwise the other ranks are fully rolled back.
func (p *Pod) Rollback(ctx context.Context, epoch job.Epoch, generation uint64) (*Report, error) {
	return p.do(ctx, Event{podapi.OpRollback, epoch}, args{generation: generation})
}

// Release refills the connections and lets the ranks go on. Call it when every
// pod of the job is rolled back or rebuilt, and after the fence.
func (p *Pod) Release(ctx context.Context) (*Report, error) {
	return p.do(ctx, Event{podapi.OpRelease, p.State().At}, args{})
}

// ReleaseStopped is Release, but leaves the processes stopped as by SIGSTOP: they execute nothing until
// they get SIGCONT.
//
// Expected errors: those of Release.
func (p *Pod) ReleaseStopped(ctx context.Context) (*Report, error) {
	return p.do(ctx, Event{podapi.OpRelease, p.State().At}, args{stopped: true})
}

// Adopt takes over a pod whose ranks were rebuilt by migrate/ from the image that r reads, so that a
// second loss finds them as survivors. r belongs to the Pod from now on. rec is the current state of
// the connections (socket.Restored.Record), or nil if the ranks have run since they were built: then
// every connection is recreated, and files are looked up as the image describes them. Call SetRanks
// first, and Adopt before the next step; with rec, call Adopt before the ranks are released.
//
// Expected errors: ErrOrder.
func (p *Pod) Adopt(ctx context.Context, r *image.Reader, rec *socket.Record) error {
	_, err := p.do(ctx, Event{opAdopt, r.Manifest().Epoch}, args{reader: r, record: rec})
	return err
}

// EditedInputs names the inputs that were edited in place since the committed epoch. The processes may have read
// the old bytes before they were put back, and would read the new ones now. Call it after Rollback or Adopt,
// before they run. exempt has patterns for job.Exempt.
func (p *Pod) EditedInputs(ctx context.Context, exempt []string) (notes []job.Note) {
	var root string
	var held []inputs.Held
	p.mu.Lock()
	if s := p.committed; s != nil && p.cfg.Files == job.FilesUndo { // else the job's own changes would count as edits
		root, held = s.Root(), inputs.HeldBy(s.Manifest())
	}
	p.mu.Unlock()
	return inputs.Edited(ctx, root, held, exempt)
}
