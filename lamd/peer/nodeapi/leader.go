package nodeapi

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// Leader is the node that leads, whichever that is at the time.
type Leader struct {
	Who   func() (job.NodeID, bool) // as far as this node knows
	Peers *Peers

	changed wait.Signal
}

// Changed makes the contexts of While check the leader now. It does not block.
func (l *Leader) Changed() { l.changed.Broadcast() }

// Call posts a request to the leader, and gives it up when another node leads.
//
// Expected errors: those of Peers.Call; apierror.Unavailable without a leader.
func (l *Leader) Call(ctx context.Context, path string, in, out any) error {
	id, ok := l.Who()
	if !ok {
		return apierror.New(apierror.Unavailable, "no leader")
	}
	ctx, cancel := l.While(ctx, l.Who, id)
	defer cancel()
	return l.Peers.Call(ctx, id, http.MethodPost, path, in, out)
}

// ErrNotLeading answers requests that only a leader can serve.
var ErrNotLeading = apierror.New(apierror.Unavailable, "this daemon does not lead (any more); try again")

// errLeaderChanged ends requests to a node that does not lead any more: it may be
// without power and never answer.
var errLeaderChanged = errors.New("another node leads now")

// While returns a context that ends when leader names a node other than id. It checks after each call of
// Changed, and with each renewal of the leases for changes that only time brings. The caller calls cancel.
func (l *Leader) While(ctx context.Context, leader func() (job.NodeID, bool), id job.NodeID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	changed := l.changed.Next()
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-changed:
				changed = l.changed.Next()
			case <-time.After(wait.UntilTick(LeaseRenew)):
			}
			if now, ok := leader(); ok && now != id {
				cancel(errLeaderChanged)
				return
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}
