package nodeapi

import (
	"context"
	"errors"
	"net/http"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/wait"
	"github.com/lampause/lampause/job"
)

// Leader is the node that leads, whichever that is at the time.
type Leader struct {
	Who   func() (job.NodeID, bool) // as far as this node knows
	Peers *Peers
}

// Call posts a request to the leader, and gives it up when another node leads.
//
// Expected errors: those of Peers.Call; apierror.Unavailable without a leader.
func (l *Leader) Call(ctx context.Context, path string, in, out any) error {
	id, ok := l.Who()
	if !ok {
		return apierror.New(apierror.Unavailable, "no leader")
	}
	ctx, cancel := WhileLeader(ctx, l.Who, id)
	defer cancel()
	return l.Peers.Call(ctx, id, http.MethodPost, path, in, out)
}

// ErrNotLeading answers requests that only a leader can serve.
var ErrNotLeading = apierror.New(apierror.Unavailable, "this daemon does not lead (any more); try again")

// errLeaderChanged ends requests to a node that does not lead any more: it may be
// without power and never answer.
var errLeaderChanged = errors.New("another node leads now")

// WhileLeader returns a context that ends when a node other than id is known to lead. The
// caller calls cancel.
func WhileLeader(ctx context.Context, leader func() (job.NodeID, bool), id job.NodeID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for range wait.Ticks(ctx, RetryPause) {
			if now, ok := leader(); ok && now != id {
				cancel(errLeaderChanged)
				return
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}
