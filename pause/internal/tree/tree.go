// Package tree finds, freezes and thaws the processes of a pod: its ranks and their descendants, orphans too.
//
// Each process has a tracer of its own for as long as the tree knows it, which is attached only while the
// process is frozen. [Tree.Check] reports relations between processes that a restart could not recreate.
// The other parts of package pause collect their reasons to refuse in [Obstacles], too.
package tree

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/container"
	"github.com/lampause/lampause/process/ptrace"
)

// Process is a process of the pod: a rank, or a descendant of one that may have lost its parent.
type Process struct {
	Rank   job.Rank
	PID    int  // ours
	Parent int  // pid of the parent within the pod, 0 for a rank or an orphan
	Orphan bool // init has adopted it
	Tracer *ptrace.Tracer
	Frozen *ptrace.Frozen // nil while it runs
	Kin    bool           // it was forked by another process of the pod, or forked one

	servers    []container.Process // children that are left running
	hasZombies bool
	lostChild  bool // see noteZombie
	passing    bool // only FreezeEach has met it, so its place in the tree is not known
	cleanups   []func()
	kept       atomic.Int32 // forked copies that need the tracer, less one once the process is forgotten
}

// Rank is the process that was started for a rank.
type Rank struct {
	Rank job.Rank
	PID  int
}

// Tree holds the processes of a pod and their tracers. Its methods are called one at a time, except Known.
type Tree struct {
	LeaveStopped bool                // the next Thaw leaves the processes stopped as by SIGSTOP
	Containers   container.Set       // as of the last Check
	Streams      map[Stream]job.Rank // tells which rank an orphan comes from; may be nil

	sys   *kernel.Sys
	fatal bool
	ranks []Rank
	died  time.Time     // see CheckAlive
	room  *capacity     // during a Freeze with a limit
	turns chan struct{} // has an element for each process that is being frozen

	mu    sync.Mutex // guards procs while ranks are worked on in parallel
	procs map[int]*Process
}

// New returns a tree without ranks. With fatal, the kernel kills frozen processes if the caller exits.
func New(sys *kernel.Sys, fatal bool) *Tree {
	return &Tree{sys: sys, fatal: fatal, turns: make(chan struct{}, ptrace.Concurrency()), procs: map[int]*Process{}}
}

// SetRanks replaces the ranks; tracers of processes that are no longer known
// are closed.
func (g *Tree) SetRanks(ranks []Rank) {
	g.ranks = slices.Clone(ranks)
	for _, p := range g.procs {
		if p.passing && len(ranks) > 0 {
			continue
		}
		if root := g.root(p); root == nil || !g.isRank(root.PID) && (!root.Orphan || len(ranks) == 0) {
			g.Forget(p)
		}
	}
}

// Ranks returns the ranks, also those that were never frozen.
func (g *Tree) Ranks() []Rank { return g.ranks }

// root returns the rank or orphan that p descends from, nil when that is not known any more.
func (g *Tree) root(p *Process) *Process {
	for p != nil && p.Parent != 0 {
		p = g.procs[p.Parent]
	}
	return p
}

// List returns the frozen processes, parents before children: the ranks in order, and then the orphans.
func (g *Tree) List() []*Process {
	children := map[int][]*Process{}
	for _, pid := range slices.Sorted(maps.Keys(g.procs)) {
		if p := g.procs[pid]; !p.passing && (p.Parent != 0 || p.Orphan) {
			children[p.Parent] = append(children[p.Parent], p)
		}
	}
	var out []*Process
	var add func(p *Process)
	add = func(p *Process) {
		out = append(out, p)
		for _, c := range children[p.PID] {
			add(c)
		}
	}
	for _, r := range g.ranks {
		if p := g.procs[r.PID]; p != nil && p.Parent == 0 && !p.Orphan {
			add(p)
		}
	}
	for _, p := range children[0] {
		add(p)
	}
	return out
}

// PIDs returns the pids, as we see them, of the processes that List returns.
func (g *Tree) PIDs() []int {
	var out []int
	for _, q := range g.List() {
		out = append(out, q.PID)
	}
	return out
}

// Each runs fn for every frozen process at the same time and joins the errors.
func (g *Tree) Each(ctx context.Context, fn func(ctx context.Context, p *Process) error) error {
	procs := slices.DeleteFunc(g.List(), func(p *Process) bool { return p.Frozen == nil })
	errs := make([]error, len(procs))
	ptrace.Each(procs, func(i int, p *Process) {
		if err := fn(ctx, p); err != nil {
			errs[i] = fmt.Errorf("rank %d: %w", p.Rank, err)
		}
	})
	return errors.Join(errs...)
}

// process returns the Process for pid, creating it if needed.
func (g *Tree) process(rank job.Rank, pid, parent int) *Process {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.procs[pid]
	if p == nil {
		p = &Process{Rank: rank, PID: pid, Tracer: ptrace.NewTracer(g.sys)}
		p.Tracer.Fatal = g.fatal
		g.procs[pid] = p
	}
	p.Rank, p.Parent, p.Orphan, p.passing = rank, parent, parent == 0 && !g.isRank(pid), false
	return p
}

// Known returns the process pid, or nil. Safe from any goroutine.
func (g *Tree) Known(pid int) *Process {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.procs[pid]
}

// Forget drops a process that ended or cannot be traced.
func (g *Tree) Forget(p *Process) {
	g.mu.Lock()
	delete(g.procs, p.PID)
	g.mu.Unlock()
	for _, fn := range p.cleanups {
		fn()
	}
	p.letTracerGo()
}

// OnForget registers fn to be called when the tree forgets the process.
func (q *Process) OnForget(fn func()) { q.cleanups = append(q.cleanups, fn) }

// KeepTracer keeps the tracer alive until release is called, even if the process is forgotten.
func (q *Process) KeepTracer() (release func()) {
	q.kept.Add(1)
	return q.letTracerGo
}

// letTracerGo is called once for the process and once for each count of kept; the last call ends the
// tracer. A forked copy dies with it, and is still needed if the process ends while its image is written.
func (q *Process) letTracerGo() {
	if q.kept.Add(-1) < 0 {
		_ = q.Tracer.Close() // always nil
	}
}

// Close ends all tracers.
func (g *Tree) Close() {
	for _, p := range g.procs {
		g.Forget(p)
	}
}

// InnerPIDs maps the pids that the ranks see to ours.
func (g *Tree) InnerPIDs() (map[int]int, error) {
	out := map[int]int{}
	var add func(pid int) error
	addAll := func(pids []int) error {
		for _, pid := range pids {
			if err := add(pid); err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}
		return nil
	}
	add = func(pid int) error {
		st, err := procfs.ReadStatus(pid)
		if err != nil {
			return err
		}
		out[st.Inner()] = pid
		kids, err := procfs.Children(pid)
		if err != nil {
			return err
		}
		return addAll(kids)
	}
	for _, r := range g.ranks {
		if err := add(r.PID); err != nil {
			return nil, fmt.Errorf("rank %d: %w", r.Rank, err)
		}
	}
	orphans, err := g.orphans()
	if err != nil {
		return nil, err
	}
	return out, addAll(orphans)
}

// eachFrozen runs fn for all frozen processes at the same time. A process that was killed meanwhile
// is no error: the next step reports the loss.
func (g *Tree) eachFrozen(fn func(q *Process) error) error {
	eg := ptrace.NewGroup()
	for _, q := range g.List() {
		if q.Frozen == nil {
			continue
		}
		eg.Go(func() error {
			if err := fn(q); err != nil && !errors.Is(err, kernel.ErrGone) {
				return fmt.Errorf("rank %d: %w", q.Rank, err)
			}
			return nil
		})
	}
	return eg.Wait()
}
