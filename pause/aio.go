package pause

import (
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process"
)

// awaitAIO lets the requests of io_submit(2) complete. It comes before anything is captured or put
// back, because they write to memory, files and eventfds while their processes are frozen.
func (g *group) awaitAIO(ctx context.Context, obs *obstacles) error {
	if !kernel.AIOInUse() {
		return nil
	}
	for _, q := range g.list() {
		if q.frozen == nil {
			continue
		}
		err := obs.unsupported(q, q.tracer.Do(func() error { return process.AwaitAIO(ctx, q.frozen) }))
		if err != nil && !errors.Is(err, kernel.ErrGone) { // the next step reports the loss
			return errors.Join(fmt.Errorf("rank %d: asynchronous I/O: %w", q.rank, err), g.hidden(err))
		}
	}
	return nil
}
