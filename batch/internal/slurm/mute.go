package slurm

import (
	"context"
	"time"

	"github.com/lampause/lampause/internal/hostfile"
	"github.com/lampause/lampause/internal/wait"
)

const (
	// muteMax is how long a program may stay frozen, with most of its nodes unreachable, before it continues in
	// another run.
	muteMax  = 10 * time.Minute
	muteLook = 10 * time.Second
)

// mute returns when no daemon is left to report how the job ends: the nodes have ended, or no majority
// answers, either for too long or because it is lost. It counts questions rather than time, as the job may be
// suspended.
func mute(ctx context.Context, ended <-chan struct{}, ask func(context.Context) error, lost func(context.Context) bool) {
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
		} else if lost(ctx) {
			return
		}
	}
}

// lostMajority reports whether Slurm has taken half of the cluster's nodes from the job, or more.
func (n *OnNodes) lostMajority(ctx context.Context) bool {
	left := len(n.a.living(ctx))
	return left > 0 && 2*left <= len(n.placed.hosts)
}

// living returns the nodes that the job has now; none if Slurm does not say.
func (a *Allocation) living(ctx context.Context) (names []string) {
	list, err := a.system().Nodes(ctx)
	if err != nil {
		return nil
	}
	all, _ := hostfile.ParseList("nodes of the job", list) // a job that is requeued has no list
	for _, h := range all {
		names = append(names, h.Host)
	}
	return names
}
