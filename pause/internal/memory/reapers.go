package memory

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/ptrace"
)

// A forked copy is an orphan, and the nearest subreaper above it would become its parent: it would wait for the
// copy, and signal it with its other descendants. So subreapers give up their role while the copies are made. They
// miss no orphan of their own, as all their descendants are frozen.

// suspendReapers clears PR_SET_CHILD_SUBREAPER in the processes that have children, until resumeReapers. The init of
// a pid namespace always reaps, so it and its descendants are not forked.
func (g *Pool) suspendReapers(ctx context.Context) error {
	procs, parents := g.tree.List(), map[int]bool{}
	for _, q := range procs {
		parents[q.Parent], g.space(q).reaper = true, false
	}
	err := g.tree.Each(ctx, func(ctx context.Context, q *tree.Process) error {
		if !parents[q.PID] {
			return nil
		}
		return g.space(q).suspendReaper(ctx)
	})
	for _, q := range procs { // parents first
		if up := g.space(g.tree.Known(q.Parent)); up != nil && up.reaper {
			g.space(q).reaper = true
		}
	}
	return err
}

func (q *space) suspendReaper(ctx context.Context) error {
	b := q.Frozen.Batch(q.Frozen.Leader())
	flag := b.Alloc(8)
	pid := b.Call(unix.SYS_GETPID)
	b.Call(unix.SYS_PRCTL, unix.PR_GET_CHILD_SUBREAPER, flag)
	raw, err := b.Query(ctx, flag, 4)
	if errors.Is(err, ptrace.ErrUnsupported) {
		return nil // its capture names the reason
	} else if err != nil {
		return fmt.Errorf("look for reapers: %w", err)
	}
	if q.reaper = pid.Ret == 1; q.reaper || slices.Equal(raw, make([]byte, 4)) {
		return nil
	}
	q.suspended = true
	return q.Frozen.Inject(ctx, unix.SYS_PRCTL, unix.PR_SET_CHILD_SUBREAPER, 0)
}

// resumeReapers undoes suspendReapers, also one that failed.
func (g *Pool) resumeReapers(ctx context.Context) error {
	return g.tree.Each(context.WithoutCancel(ctx), func(ctx context.Context, p *tree.Process) error {
		q := g.space(p)
		if !q.suspended {
			return nil
		}
		err := twice(func() error { return q.Frozen.Inject(ctx, unix.SYS_PRCTL, unix.PR_SET_CHILD_SUBREAPER, 1) })
		q.suspended = err != nil // the next call tries again
		if errors.Is(err, kernel.ErrGone) {
			return nil // the next step reports the loss
		}
		return err
	})
}

// Forked ends the part of a capture in which processes are forked. It is short, as a program whose tracer is
// killed meanwhile stays without its subreapers.
func (s *Epoch) Forked(ctx context.Context) error { return s.pool.resumeReapers(ctx) }

// Subreaper reports whether the process is a subreaper, although it says otherwise until Epoch.Forked.
func (c *Copy) Subreaper() bool { return c.of.suspended }
