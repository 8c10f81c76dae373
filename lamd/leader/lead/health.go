package lead

import (
	"context"

	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// health puts the outcome of a node's health check into the log, unless it is there already.
func (l *Lead) health(ctx context.Context, h scheduler.Health) error {
	if err := nodeapi.SpeaksFor(ctx, h.Node.Node); err != nil {
		return err
	}
	if l.term() == nil {
		return nodeapi.ErrNotLeading
	}
	st := l.cfg.Scheduler.State()
	n := st.Nodes[h.Node.Node]
	known := n.Unhealthy == h.Unhealthy && n.Unchecked == h.Unchecked && !n.Mending
	if known && st.IsAlive(h.Node) && l.confirm(ctx) == nil {
		return nil
	}
	return l.order(ctx, scheduler.Command{Health: &h})
}
