package tree

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process"
)

// AwaitAIO lets the requests of io_submit(2) complete. It comes before anything is captured, because
// they write to memory, files and eventfds while their processes are frozen.
func (g *Tree) AwaitAIO(ctx context.Context, obs *Obstacles) error {
	if !kernel.AIOInUse() {
		return nil
	}
	var mu sync.Mutex // guards obs
	err := g.eachFrozen(func(q *Process) error {
		err := q.Tracer.Do(func() error { return process.AwaitAIO(ctx, q.Frozen) })
		mu.Lock()
		defer mu.Unlock()
		return obs.Unsupported(q, err)
	})
	if err != nil {
		return errors.Join(fmt.Errorf("asynchronous I/O: %w", err), g.Hidden(err))
	}
	return nil
}

// FreeFiles makes the frozen processes end their asynchronous I/O, which could write to a file after it
// was put back, and give up their leases: they cannot answer, so whoever puts their files back would
// wait for lease-break-time. Only a rollback may follow: it restores the contexts and leases of the epoch.
func (g *Tree) FreeFiles(ctx context.Context) error {
	return g.eachFrozen(func(q *Process) error {
		if err := process.EndAIO(ctx, q.Frozen); err != nil && !errors.Is(err, os.ErrNotExist) { // killed meanwhile
			return fmt.Errorf("end asynchronous I/O: %w", err)
		}
		if err := process.EndLeases(ctx, q.Frozen); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("give up leases: %w", err)
		}
		return nil
	})
}
