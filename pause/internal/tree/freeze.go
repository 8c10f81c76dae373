package tree

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/container"
	"github.com/lampause/lampause/process/ptrace"
)

// StopLimit is how long all ranks may stay frozen without progress, because one process does not stop: it
// waits for the child of a vfork(2), or an execve(2) reads a slow disk.
const StopLimit = 2 * time.Second

// Freeze stops all ranks with their descendants and orphans. On an error all of them run on. gone lists ranks that
// have ended; they are not an error. If it makes no progress for limit (0: no limit), it fails with a
// refusal that can be retried. With a limit, it also refuses more processes than a checkpoint can take.
func (g *Tree) Freeze(ctx context.Context, limit time.Duration) (gone []job.Rank, err error) {
	lost := make([]bool, len(g.ranks))
	within, cancel := ctx, context.CancelFunc(func() {})
	known := maps.Clone(g.procs)
	if limit > 0 {
		within, cancel = progress.WithTimeout(ctx, limit)
		g.room = readCapacity(countLive(known))
		defer func() { g.room = nil }()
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
	if err = eg.Wait(); err == nil {
		err = g.freezeOrphans(within)
	}
	if err != nil {
		if limit > 0 && ctx.Err() == nil && (errors.Is(err, kernel.ErrTimeout) || errors.Is(err, context.DeadlineExceeded)) {
			why := fmt.Sprintf("a process did not stop within %v, as when it waits for a disk or a file server (%v)", limit, err)
			err = &Refusal{Obstacles: []string{why}, Retry: true}
		}
		err = errors.Join(err, g.Thaw(context.WithoutCancel(ctx)))
		for pid, p := range g.procs {
			if g.room.exceeded() && (known[pid] == nil || ptrace.Ended(pid)) {
				g.Forget(p) // its tracer counts against the limits of the job
			}
		}
		return nil, err
	}
	for i, r := range g.ranks {
		if lost[i] {
			gone = append(gone, r.Rank)
		}
	}
	for _, p := range g.procs {
		if p.Frozen == nil {
			g.Forget(p) // a descendant that ended since
		}
	}
	return gone, nil
}

// freezeTree stops pid and then its children; a stopped parent cannot fork more.
func (g *Tree) freezeTree(ctx context.Context, rank job.Rank, pid, parent int) error {
	if err := g.room.admit(); err != nil {
		return err
	}
	p := g.process(rank, pid, parent)
	p.Kin, p.servers, p.hasZombies, p.lostChild = parent != 0 || p.Orphan, nil, false, false
	if p.Frozen == nil {
		g.turns <- struct{}{}
		f, err := p.Tracer.Freeze(ctx, pid)
		<-g.turns
		if err != nil {
			g.Forget(p)
			return err
		}
		p.Frozen = f
	}
	var mu sync.Mutex // guards p
	err := eachChild(func() ([]int, error) { return procfs.Children(pid) }, func(kid int) (err error) {
		ended := ptrace.Ended(kid)
		server := !ended && container.IsServer(kid)
		if !ended && !server {
			err = g.freezeTree(ctx, rank, kid, pid)
		}
		mu.Lock()
		defer mu.Unlock()
		if server {
			p.servers = append(p.servers, container.Process{PID: kid, Parent: pid})
		}
		p.Kin = p.Kin || !ended && !server
		if ended || errors.Is(err, kernel.ErrGone) {
			p.noteZombie(kid, !ended)
			return nil
		}
		return err
	})
	slices.SortFunc(p.servers, func(a, b container.Process) int { return a.PID - b.PID })
	return err
}

// eachChild calls freeze once for each child, concurrently, until list shows no new one: init and
// subreapers adopt processes for as long as any of their descendants runs.
func eachChild(list func() ([]int, error), freeze func(pid int) error) error {
	seen := map[int]bool{}
	for {
		kids, err := list()
		if err != nil {
			return err
		}
		before := len(seen)
		eg := ptrace.NewGroup()
		for _, kid := range kids {
			if !seen[kid] {
				seen[kid] = true
				eg.Go(func() error { return freeze(kid) })
			}
		}
		if err := eg.Wait(); err != nil || len(seen) == before {
			return err
		}
	}
}

// Thaw resumes all frozen processes as nearly simultaneously as possible, because a rank that is ahead
// only waits for the others. Processes that were killed meanwhile are forgotten.
func (g *Tree) Thaw(ctx context.Context) error {
	_ = g.Each(ctx, func(ctx context.Context, p *Process) error {
		return p.Frozen.Settle(ctx) // Thaw retries and reports the error
	})
	return g.Each(ctx, func(ctx context.Context, p *Process) error {
		p.Frozen.LeaveStopped = p.Frozen.LeaveStopped || g.LeaveStopped
		err := p.Frozen.Thaw(ctx)
		p.Frozen = nil
		if errors.Is(err, kernel.ErrGone) {
			g.Forget(p)
			return nil
		}
		return err
	})
}

// Holds reports whether any process is frozen.
func (g *Tree) Holds() bool {
	for _, p := range g.procs {
		if p.Frozen != nil {
			return true
		}
	}
	return false
}

// FreezeEach freezes as many of some processes as it can, whatever their relations, and leaves the thaw to the caller.
// Their tracers are those of the next Freeze, which so knows the calls that they were stopped in. hung are the
// processes that did not stop within StopLimit.
//
// Precondition: none of them is frozen.
func (g *Tree) FreezeEach(ctx context.Context, pids []int) (frozen []*ptrace.Frozen, hung []int) {
	for _, p := range g.procs {
		if p.passing && !slices.Contains(pids, p.PID) {
			g.Forget(p)
		}
	}
	ctx, cancel := progress.WithTimeout(ctx, StopLimit)
	defer cancel()
	room := readCapacity(countLive(g.procs))
	var mu sync.Mutex // guards the results
	ptrace.Each(pids, func(_ int, pid int) {
		if room.admit() != nil {
			return
		}
		p := g.Known(pid)
		if p == nil {
			p = g.process(0, pid, 0)
			p.passing = true
		}
		f, err := p.Tracer.Freeze(ctx, pid)
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			frozen = append(frozen, f)
		} else if errors.Is(err, kernel.ErrTimeout) {
			hung = append(hung, pid)
		}
	})
	return frozen, hung
}
