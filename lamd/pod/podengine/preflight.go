package podengine

import (
	"context"
	"errors"

	"github.com/lampause/lampause/pause"
)

// Preflight stops the ranks for a moment and lists the obstacles to a checkpoint, one line each.
//
// Expected errors: podapi.ErrRetry, wrapped; a rank that cannot be stopped or examined.
func (e *Engine) Preflight(ctx context.Context) ([]string, error) {
	strays := &pause.Refusal{}
	if err := e.refuseStrays(); err != nil && !errors.As(err, &strays) {
		return nil, err
	}
	r, err := e.session.Preflight(ctx)
	if err != nil {
		return nil, markRetry(err)
	}
	return append(r.Obstacles, strays.Obstacles...), nil
}
