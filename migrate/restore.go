package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/container"
	"github.com/lampause/lampause/process/placement"
	"github.com/lampause/lampause/process/proctree"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/scratch"
)

// Sources supplies the descriptions that lead outside the image: kinds FDExternal, FDTCP, FDListener and FDTTY.
type Sources interface {
	// Descriptor returns a descriptor in the caller's process for description id of the image; it is called once
	// per description. The Sources keeps ownership of the descriptor, which must stay open until Restore returns.
	Descriptor(ctx context.Context, id int, d *image.Description) (fd int, err error)
}

// Config configures Restore.
type Config struct {
	Sys     *kernel.Sys // nil for the plain kernel
	Log     zerolog.Logger
	Seeds   []int   // pids of running seeds, at least one: see SeedFile; root processes are spread over them and built in parallel
	Sources Sources // nil: external descriptors are refused
	Files   job.FilePolicy
	Undone  func(path string) bool // files that the caller has already restored; nil: none
	Permit  process.Permit
	Guard   func() process.Guard // nil: the zero Guard
	Workers int                  // goroutines that store pages, per process; default: its share of the cores
	// Abstract translates the abstract names of unix sockets. It may be nil.
	Abstract *netnames.Abstract
	// Logs are as in process.Descriptions.
	Logs []int
	// Fatal has processes that are not released yet die with this one, instead of running on.
	Fatal bool
	// AwaitLocks is how long to wait for others to release file locks that the processes had.
	AwaitLocks time.Duration
	// LocksFreed says that the job has only just released those locks, so that a holder has taken one from it.
	LocksFreed bool
	// Owner (if set) is checked against the image's host: which user the processes belong to, on which
	// machine. Nil trusts the caller's own check.
	Owner *image.Host
	// Verified says that the image was just read whole and found intact. It is not read twice
	// then; each page is still checked as it is stored.
	Verified bool
	// OnConflict says what becomes of open and mapped files that have changed since the epoch: see Conflicts.
	OnConflict job.OnConflict
	// Exempt selects files that are taken as they are: see job.Exempt.
	Exempt []string
	// Scratch says which existing scratch files are the job's to overwrite. Nil: only missing ones are restored.
	Scratch *scratch.Tracker
	// Ahead is set if the files are not yet restored to the epoch.
	Ahead *Ahead
	// Standby, if set, has the processes and their bulk at the epoch of the image. Restore takes it over, or
	// else kills it, unless it fails before.
	Standby *Standby
	// SharedCredentials has the threads of a process share their credentials in the kernel, as before the restart. An RDMA
	// adapter's files refuse a thread with other ones than that which opened them. Source: ib_safe_file_access in rdma/ib.h.
	SharedCredentials bool
	// Hollow says that the image lacks the bulk, so that nothing but Standby will do.
	Hollow bool
	// OldPrograms are directories with earlier builds of lampause, for an image that has no copy of those that
	// run in it. They are searched before those that the environment names.
	OldPrograms []string
	// Tmpfs returns the root of a new tmpfs that is mounted nowhere. If it is nil, the processes of a build that
	// is no longer installed do not know the path of their program.
	Tmpfs func(context.Context) (*os.File, error)
}

// Restored are the rebuilt processes of a pod, all frozen.
type Restored struct {
	// Times holds the durations of the parts of Restore: verify, skeleton, layout, fill, state.
	Times map[string]time.Duration
	// Bytes is the memory that was stored in the processes.
	Bytes int64
	// Notes lists differences from the checkpoint that do not keep the program from running, such as a
	// scheduling priority that is no longer permitted.
	Notes []job.Note

	// LeaveStopped, set before Release, leaves the processes stopped as by SIGSTOP: they execute nothing
	// until they get SIGCONT.
	LeaveStopped bool

	sysv    image.SysV // what Kill removes
	tracers []*ptrace.Tracer
	procs   []*rebuilt
	over    bool

	containers container.Builder
}

// rebuilt is one process being rebuilt.
type rebuilt struct {
	img   *image.Process
	pages *image.PageReader
	f     *ptrace.Frozen
}

// Restore rebuilds every process of the image, frozen. Before that, all of r is
// verified (see Config.Verified), and the files that the processes had open or mapped are compared
// with those of this machine. The caller keeps r open until Restore returns.
//
// On an error no process is left, and the seeds run on.
//
// Expected errors: those of image.Reader.Verify, *job.ConflictError, image.ErrMismatch (files,
// host), *kernel.Error (EEXIST: a pid is taken; EPERM: the seed lacks the
// capability), kernel.ErrGone, ErrAhead, those of Sources and of ctx.
func Restore(ctx context.Context, cfg Config, r *image.Reader) (_ *Restored, err error) {
	ctx, task := meter.Begin(ctx, meter.Load, r.MemoryBytes())
	defer task.End(&err)
	cfg.Workers = max(0, cfg.Workers)
	b := &builder{cfg: cfg, r: r, m: r.Manifest(), out: &Restored{Times: map[string]time.Duration{}}, restored: map[string]bool{}}
	b.tree, b.expected = proctree.Of(b.m.Processes), placement.Expect(b.m)
	run := b.run
	if cfg.Ahead != nil {
		run = b.runAhead
	}
	if err := run(ctx); err != nil {
		return nil, fmt.Errorf("migrate: job %d epoch %d pod %d: %w", b.m.Job, b.m.Epoch, b.m.Pod, err)
	}
	return b.out, nil
}

// builder is the state of one Restore.
type builder struct {
	cfg  Config
	r    *image.Reader
	m    *image.Manifest
	tree []proctree.Process // of m
	out  *Restored
	root string // the pod's file tree, seen from here

	expected *image.Manifest // m with the NUMA nodes that pages are stored on

	ahead bool      // the files are not back yet
	built time.Time // when processes and descriptions were both there

	copies map[int]filler // objects of m that stand for inputs

	places   []*image.Place  // what was missing, as it was made
	restored map[string]bool // their paths, and those of the scratch files that are overwritten
	sysv     image.SysV      // what was made of Manifest.SysV
	objects  objectFiles     // those of Manifest.Objects first
	descs    *process.Descriptions
	vdso     []byte       // of the image's kernel, if it differs from this kernel's
	readOnly map[int]bool // objects that are executed
	memfds   map[int]bool // objects whose first description is given out
	late     sync.Mutex   // guards descs while sessions get their terminals

	rightsNoted sync.Map // notes of process.Permitted that a process has got

	mu sync.Mutex // guards out.Times, out.Bytes, out.Notes, out.procs
}

// timed adds the time since start to part name.
func (b *builder) timed(name string, start time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.out.Times[name] += time.Since(start)
}

// note records a difference from the checkpoint, once.
func (b *builder) note(n job.Note) {
	b.cfg.Log.Warn().Msg(n.Text)
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Contains(b.out.Notes, n) {
		b.out.Notes = append(b.out.Notes, n)
	}
}

// noteAttribute records an attribute of process pid that the restart cannot set.
func (b *builder) noteAttribute(pid int, text string) {
	b.note(job.Notef(job.NoteAttribute, "process %d: %s", pid, text))
}

func (b *builder) run(ctx context.Context) (err error) {
	stamps, err := b.check(ctx)
	if err != nil {
		return err
	}
	defer b.closeDescriptions()
	defer func() {
		if err != nil {
			err = errors.Join(err, b.undoSysV(ctx), b.out.Kill())
			b.removePlaces()
		}
	}()
	if b.m.MayLackPages() {
		b.note(job.Notef(job.NoteState, "release 0.2 or an earlier one wrote this checkpoint on Linux %s, where it could leave out pages: "+
			"check the result, or start the job afresh", b.m.Host.Kernel))
	}
	if err := b.buildPlaces(ctx); err != nil {
		return err
	}
	if removed := findRemovedWorkDirs(b.root, b.m); len(removed) > 0 && !b.ahead {
		return &job.ConflictError{Conflicts: removed}
	}
	if err := b.buildObjects(ctx); err != nil {
		return err
	}
	if b.ahead {
		if err := b.buildProcesses(ctx); err != nil {
			return err
		}
		if err := b.awaitFiles(ctx, stamps); err != nil {
			return err
		}
	}
	return b.state(ctx)
}

// buildProcesses builds the process tree, with its memory.
func (b *builder) buildProcesses(ctx context.Context) error {
	if err := b.buildSysV(ctx); err != nil {
		return err
	}
	if ok, err := b.takesOver(ctx); err != nil {
		return err
	} else if ok {
		return b.takeOver(ctx, b.cfg.Standby)
	}
	g, gctx := errgroup.WithContext(ctx)
	for i, members := range b.groups() {
		if len(members) == 0 {
			continue
		}
		t := ptrace.NewTracer(b.cfg.Sys)
		t.Fatal = b.cfg.Fatal
		b.out.tracers = append(b.out.tracers, t)
		g.Go(func() error { return b.buildGroup(gctx, t, i, members) })
	}
	return g.Wait()
}

// check runs all checks that are possible before anything is started. The stamps are for processes that
// are built ahead.
func (b *builder) check(ctx context.Context) (stamps map[string]stamp, err error) {
	defer b.timed("verify", time.Now())
	if len(b.cfg.Seeds) == 0 {
		return nil, errors.New("no seed")
	}
	if err := checkManifest(b.m); err != nil {
		return nil, err
	}
	if b.cfg.Owner != nil {
		if err := b.m.Host.Fits(*b.cfg.Owner); err != nil {
			return nil, err
		}
		if b.m.Host.VDSO != b.cfg.Owner.VDSO {
			b.vdso = b.m.Host.VDSOCode
		}
	}
	b.root = fmt.Sprintf("/proc/%d/root", b.cfg.Seeds[0])
	if b.ahead { // first: what changes while it is compared has another stamp afterwards
		if stamps, err = b.stamps(); err == nil {
			err = b.checkPrograms(stamps)
		}
		if err == nil {
			err = b.m.CheckFiles(b.root, func(path string) bool { return stamps[path] == stamp{} })
		}
	} else {
		err = b.checkInputs(ctx)
	}
	if err != nil {
		return nil, err
	}
	if !b.cfg.Verified {
		if err := b.r.Verify(ctx, cmp.Or(b.cfg.Workers, image.Workers())); err != nil {
			return nil, err
		}
	}
	if b.ahead {
		return stamps, nil
	}
	return nil, b.awaitLocks(ctx)
}

// buildGroup builds the processes that come from seed number i, with their memory.
func (b *builder) buildGroup(ctx context.Context, t *ptrace.Tracer, i int, members []proctree.Process) (err error) {
	seed, err := t.Freeze(ctx, b.cfg.Seeds[i])
	if err != nil {
		return fmt.Errorf("seed: %w", err)
	}
	defer func() { err = errors.Join(err, seed.Thaw(context.WithoutCancel(ctx))) }()
	start := time.Now()
	procs, err := b.skeleton(ctx, seed, i, members)
	if err == nil {
		err = b.buildContainers(ctx, procs)
	}
	b.timed("skeleton", start)
	if err != nil {
		return err
	}
	fills, fillCtx := errgroup.WithContext(ctx)
	for _, p := range procs {
		if err = b.layout(ctx, p); err != nil {
			err = fmt.Errorf("process %d: %w", p.img.PID, err)
			break
		}
		fills.Go(func() error {
			stored, err := b.fill(fillCtx, p, nil)
			if err != nil {
				return fmt.Errorf("process %d: %w", p.img.PID, err)
			}
			b.mu.Lock()
			defer b.mu.Unlock()
			b.out.Bytes += stored
			return nil
		})
	}
	start = time.Now()
	err = errors.Join(err, fills.Wait())
	b.timed("fill", start)
	return err
}

// add notes a process for Kill and Release.
func (b *builder) add(p *rebuilt) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.out.procs = append(b.out.procs, p)
}

// PIDs returns the pids of the processes as the caller sees them, by their
// pids inside the pod.
func (r *Restored) PIDs() map[int]int {
	out := make(map[int]int, len(r.procs))
	for _, p := range r.procs {
		out[p.img.PID] = p.f.PID
	}
	return out
}

// Frozen returns the processes, for lampause's own injections before Release. A nil Restored has none.
func (r *Restored) Frozen() (all []*ptrace.Frozen) {
	for i := 0; r != nil && i < len(r.procs); i++ {
		all = append(all, r.procs[i].f)
	}
	return all
}

// Release resumes all processes, as far as it can. It is not an error if a process was killed before its
// turn, for example by a parent that already runs: it might just as well have been killed right afterwards.
func (r *Restored) Release(ctx context.Context) error {
	if r.over {
		return nil
	}
	r.over = true
	var err error
	for _, p := range r.procs {
		p.f.LeaveStopped = p.f.LeaveStopped || r.LeaveStopped
		if terr := p.f.Thaw(ctx); !errors.Is(terr, kernel.ErrGone) {
			err = errors.Join(err, terr)
		}
	}
	for _, t := range r.tracers {
		err = errors.Join(err, t.Close())
	}
	return err
}

// Kill ends all processes instead of releasing them.
//
// Expected errors: those of kill(2).
func (r *Restored) Kill() error {
	if r.over {
		return nil
	}
	r.over = true
	var err error
	if len(r.procs) > 0 {
		err = process.RemoveSysV(context.Background(), r.procs[0].f, &r.sysv)
	}
	r.containers.KillServers()
	for i := len(r.procs) - 1; i >= 0; i-- {
		err = errors.Join(err, r.procs[i].f.Kill())
	}
	for _, t := range r.tracers {
		err = errors.Join(err, t.Close())
	}
	return err
}
