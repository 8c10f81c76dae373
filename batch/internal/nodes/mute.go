package nodes

import (
	"context"
	"time"

	"github.com/lampause/lampause/internal/wait"
)

const (
	// muteMax is how long a program may stay frozen, with most of its nodes unreachable, before it continues in
	// another run.
	muteMax  = 10 * time.Minute
	muteLook = 10 * time.Second
	// unaidedMax takes the place of muteMax where the batch system does not report lost nodes.
	unaidedMax = 45 * time.Second
)

// mute returns when no daemon is left to report how the job ends: the nodes have ended, or no majority
// answers, either for too long or because it is lost. It counts questions rather than time, as the job may be
// suspended.
func mute(ctx context.Context, ended <-chan struct{}, ask func(context.Context) error, lost func(context.Context, time.Duration) bool) {
	for silent := time.Duration(0); silent < muteMax; {
		select {
		case <-ended:
			return
		case <-ctx.Done():
			return
		case <-time.After(muteLook):
		}
		asking, cancel := wait.WithTimeout(ctx, askMax)
		err := ask(asking)
		cancel()
		if silent += muteLook + askMax; err == nil {
			silent = 0
		} else if lost(ctx, silent) {
			return
		}
	}
}

// lostMajority reports whether the cluster, which has been silent for a while, will not get a majority again: the
// batch system has taken half of its nodes from the job, or more. Without Extras it never does, or after many minutes.
func (n *Engine) lostMajority(ctx context.Context, silent time.Duration) bool {
	if n.Extras == nil {
		return silent >= unaidedMax
	}
	left, _ := n.Allocation.Hosts(ctx) // none if the batch system does not say
	return len(left) > 0 && 2*len(left) <= len(n.On.Hosts)
}
