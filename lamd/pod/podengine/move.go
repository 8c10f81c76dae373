package podengine

import (
	"context"
	"io"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/anonmem"
)

// Survey stops the running ranks for a moment, and says how their memory differs from base.
//
// Expected errors: podapi.ErrRetry, wrapped; those of pause.Pod.Survey.
func (e *Engine) Survey(ctx context.Context, base anonmem.Version) (*anonmem.Outline, error) {
	if err := e.session.FindRanks(); err != nil {
		return nil, err
	}
	o, err := e.session.Pod.Survey(ctx, base)
	return o, markRetry(err)
}

// Outline is Survey for ranks that stand at a live epoch. Safe for concurrent use.
func (e *Engine) Outline(epoch job.Epoch, base anonmem.Version) (*anonmem.Outline, error) {
	return e.session.Pod.Outline(epoch, base)
}

// SendPages writes pages of the last outline to w. Safe for concurrent use.
func (e *Engine) SendPages(ctx context.Context, w io.Writer, want anonmem.Want) error {
	return e.session.Pod.SendPages(ctx, w, want)
}

// StopStill is Stop for ranks that stand at a live epoch, and go on from there.
func (e *Engine) StopStill(ctx context.Context, epoch job.Epoch) (podapi.PhaseReply, error) {
	return outcome(e.session.Pod.StopStill(ctx, epoch))
}

// Rejoin is Rollback after StopStill.
func (e *Engine) Rejoin(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	return outcome(e.session.Rejoin(ctx, q.Epoch, uint64(q.Incarnation)))
}
