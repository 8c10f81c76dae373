package pause

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process"
)

// awaitAIO lets the requests of io_submit(2) complete. It comes before anything is captured, because
// they write to memory, files and eventfds while their processes are frozen.
func (g *group) awaitAIO(ctx context.Context, obs *obstacles) error {
	if !kernel.AIOInUse() {
		return nil
	}
	var mu sync.Mutex // guards obs
	err := g.eachFrozen(func(q *tracee) error {
		err := q.tracer.Do(func() error { return process.AwaitAIO(ctx, q.frozen) })
		mu.Lock()
		defer mu.Unlock()
		return obs.unsupported(q, err)
	})
	if err != nil {
		return errors.Join(fmt.Errorf("asynchronous I/O: %w", err), g.hidden(err))
	}
	return nil
}

// eachFrozen runs fn for all frozen processes at the same time. A process that was killed meanwhile
// is no error: the next step reports the loss.
func (g *group) eachFrozen(fn func(q *tracee) error) error {
	var eg errgroup.Group
	for _, q := range g.list() {
		if q.frozen == nil {
			continue
		}
		eg.Go(func() error {
			if err := fn(q); err != nil && !errors.Is(err, kernel.ErrGone) {
				return fmt.Errorf("rank %d: %w", q.rank, err)
			}
			return nil
		})
	}
	return eg.Wait()
}
