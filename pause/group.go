package pause

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
)

// tracee is a process of the pod: a rank or a descendant of one.
type tracee struct {
	rank    job.Rank
	pid     int // ours
	parent  int // pid of the parent within the pod, 0 for a rank
	tracer  *proc.Tracer
	frozen  *proc.Frozen // nil while it runs
	tracker tracker
	flags   map[mapKey][]string // VmFlags that were read before
	// orphaned lists private mappings of deleted files. Their contents exist nowhere else, so all their
	// pages count as the process's own.
	orphaned []kernel.Range
	kin      bool // it was forked by another process of the pod, or forked one
	reaper   bool // the program would reap its orphans; see askReapers
	habits   habits

	// Set by the copying that goes on after a stall.
	stale     atomic.Bool  // flags are out of date
	afterFork atomic.Int64 // ns that writes after the last fork cost; 0 when not known

	kept atomic.Int32 // forked copies that need the tracer, less one once the process is forgotten
}

// group holds the processes of a pod and their tracers. Its methods are called
// with Pod.mu held.
type group struct {
	cfg       Config
	sys       *kernel.Sys
	available func(pids ...int) int64 // that of gauge
	gauge     *gauge
	ranks     []Rank
	externals []External
	files     identities // of mapped files

	mu           sync.Mutex // guards the fields below while ranks are worked on in parallel
	procs        map[int]*tracee
	spares       []*buffer // for the next snapshot
	inUse        int64     // bytes of all buffers
	limit        int64     // of inUse during a stall; 0 outside of one
	threads      int       // of all processes, at the last checkpoint
	closed       bool
	leaveStopped bool // the next thaw leaves the processes stopped; set within a step
}

func newGroup(cfg Config) *group {
	m := &gauge{FS: os.DirFS("/")}
	return &group{cfg: cfg, sys: cfg.Sys, available: m.available, gauge: m, procs: map[int]*tracee{}}
}

// setRanks replaces the ranks; tracers of processes that are no longer known
// are closed.
func (g *group) setRanks(ranks []Rank, externals []External) {
	g.ranks, g.externals = slices.Clone(ranks), slices.Clone(externals)
	for _, p := range g.procs {
		if !slices.ContainsFunc(ranks, func(r Rank) bool { return r.PID == g.root(p) }) {
			g.forget(p)
		}
	}
}

// root returns the pid of the first process of p's rank, 0 when that is not
// known any more.
func (g *group) root(p *tracee) int {
	for p != nil && p.parent != 0 {
		p = g.procs[p.parent]
	}
	if p == nil {
		return 0
	}
	return p.pid
}

// list returns the frozen processes, parents before children, ranks in order.
func (g *group) list() []*tracee {
	var out []*tracee
	var add func(p *tracee)
	add = func(p *tracee) {
		out = append(out, p)
		var kids []*tracee
		for _, c := range g.procs {
			if c.parent == p.pid {
				kids = append(kids, c)
			}
		}
		slices.SortFunc(kids, func(a, b *tracee) int { return a.pid - b.pid })
		for _, c := range kids {
			add(c)
		}
	}
	for _, r := range g.ranks {
		if p := g.procs[r.PID]; p != nil && p.parent == 0 {
			add(p)
		}
	}
	return out
}

// pids returns the pids, as we see them, of the processes that list returns.
func (g *group) pids() []int {
	var out []int
	for _, q := range g.list() {
		out = append(out, q.pid)
	}
	return out
}

// each runs fn for every process at the same time and joins the errors.
func (g *group) each(ctx context.Context, fn func(ctx context.Context, p *tracee) error) error {
	procs := g.list()
	errs := make([]error, len(procs))
	var wg sync.WaitGroup
	for i, p := range procs {
		wg.Go(func() {
			if err := fn(ctx, p); err != nil {
				errs[i] = fmt.Errorf("rank %d: %w", p.rank, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// stopLimit is how long all ranks may stay frozen because one process does not stop: it waits for the
// child of a vfork(2), or an execve(2) reads a slow disk.
const stopLimit = 2 * time.Second

// freeze stops all ranks with their descendants. On an error all of them run on. gone lists ranks that
// have ended; they are not an error. If it takes longer than limit (0: no limit), it fails with a
// refusal that can be retried.
func (g *group) freeze(ctx context.Context, limit time.Duration) (gone []job.Rank, err error) {
	lost := make([]bool, len(g.ranks))
	within, cancel := ctx, context.CancelFunc(func() {})
	if limit > 0 {
		within, cancel = context.WithTimeout(ctx, limit)
	}
	defer cancel()
	eg, ectx := errgroup.WithContext(within)
	for i, r := range g.ranks {
		eg.Go(func() error {
			err := g.freezeTree(ectx, r.Rank, r.PID, 0)
			if errors.Is(err, kernel.ErrGone) {
				lost[i] = true
				return nil
			}
			if err != nil {
				return fmt.Errorf("rank %d: %w", r.Rank, err)
			}
			return nil
		})
	}
	if err := eg.Wait(); err != nil {
		if limit > 0 && ctx.Err() == nil && (errors.Is(err, kernel.ErrTimeout) || errors.Is(err, context.DeadlineExceeded)) {
			why := fmt.Sprintf("a process did not stop within %v, as when it waits for a disk or a file server (%v)", limit, err)
			err = &Refusal{Obstacles: []string{why}, Retry: true}
		}
		return nil, errors.Join(err, g.thaw(context.WithoutCancel(ctx)))
	}
	for i, r := range g.ranks {
		if lost[i] {
			gone = append(gone, r.Rank)
		}
	}
	for _, p := range g.procs {
		if p.frozen == nil {
			g.forget(p) // a descendant that ended since
		}
	}
	return gone, nil
}

// freezeTree stops pid and then its children; a stopped parent cannot fork more.
func (g *group) freezeTree(ctx context.Context, rank job.Rank, pid, parent int) error {
	p := g.process(rank, pid, parent)
	p.kin = parent != 0
	if p.frozen == nil {
		f, err := p.tracer.Freeze(ctx, pid)
		if err != nil {
			g.forget(p)
			return err
		}
		p.frozen = f
	}
	kids, err := proc.Children(pid)
	if err != nil {
		return err
	}
	for _, kid := range kids {
		if proc.Ended(kid) {
			continue // captured as a zombie
		}
		p.kin = true
		if err := g.freezeTree(ctx, rank, kid, pid); err != nil && !errors.Is(err, kernel.ErrGone) {
			return err
		}
	}
	return nil
}

// process returns the tracee for pid, creating it if needed.
func (g *group) process(rank job.Rank, pid, parent int) *tracee {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.procs[pid]
	if p == nil {
		p = &tracee{rank: rank, pid: pid, tracer: proc.NewTracer(g.sys), tracker: tracker{fd: -1, off: g.cfg.NoTracking}}
		p.tracer.Fatal = g.cfg.Fatal
		g.procs[pid] = p
	}
	p.rank, p.parent = rank, parent
	return p
}

// known returns the process pid, or nil. Safe from any goroutine.
func (g *group) known(pid int) *tracee {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.procs[pid]
}

// forget drops a process that ended or cannot be traced.
func (g *group) forget(p *tracee) {
	g.mu.Lock()
	delete(g.procs, p.pid)
	g.mu.Unlock()
	p.close()
}

// close releases the tracker and the tracer of a process.
func (q *tracee) close() {
	q.closeTracker()
	q.letTracerGo()
}

// letTracerGo is called once for the process and once for each count of kept; the last call ends the
// tracer. A forked copy dies with it, and is still needed if the process ends while its image is written.
func (q *tracee) letTracerGo() {
	if q.kept.Add(-1) < 0 {
		_ = q.tracer.Close() // always nil
	}
}

// thaw resumes all frozen processes as nearly simultaneously as possible, because a rank that is ahead
// only waits for the others. Processes that were killed meanwhile are forgotten.
func (g *group) thaw(ctx context.Context) error {
	_ = g.each(ctx, func(ctx context.Context, p *tracee) error {
		if p.frozen == nil {
			return nil
		}
		return p.frozen.Settle(ctx) // Thaw retries and reports the error
	})
	return g.each(ctx, func(ctx context.Context, p *tracee) error {
		if p.frozen == nil {
			return nil
		}
		p.frozen.LeaveStopped = p.frozen.LeaveStopped || g.leaveStopped
		err := p.frozen.Thaw(ctx)
		p.frozen = nil
		if errors.Is(err, kernel.ErrGone) {
			g.forget(p)
			return nil
		}
		return err
	})
}

// close ends all tracers.
func (g *group) close() {
	for _, p := range g.procs {
		p.close()
	}
	clear(g.procs)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.releaseSpares()
	g.closed = true
}

// holds reports whether any process is frozen.
func (g *group) holds() bool {
	for _, p := range g.procs {
		if p.frozen != nil {
			return true
		}
	}
	return false
}

// innerPIDs maps the pids that the ranks see to ours.
func (g *group) innerPIDs() (map[int]int, error) {
	out := map[int]int{}
	var add func(pid int) error
	add = func(pid int) error {
		st, err := proc.ReadStatus(pid)
		if err != nil {
			return err
		}
		out[st.Inner()] = pid
		kids, err := proc.Children(pid)
		if err != nil {
			return err
		}
		for _, kid := range kids {
			if err := add(kid); err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}
		return nil
	}
	for _, r := range g.ranks {
		if err := add(r.PID); err != nil {
			return nil, fmt.Errorf("rank %d: %w", r.Rank, err)
		}
	}
	return out, nil
}
