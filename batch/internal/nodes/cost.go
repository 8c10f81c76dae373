package nodes

import (
	"context"
	"time"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// costMax bounds the wait for the cluster's estimate, which follows the removal of old images; costEvery is how
// often it is asked for.
const costMax, costEvery = 2 * time.Second, 50 * time.Millisecond

// costs follows the cluster's estimates of what a job's checkpoints cost.
type costs struct {
	reported time.Duration // of their sum
}

// since returns the cost that a job has had since the previous call.
func (k *costs) since(j control.Job) time.Duration {
	before := k.reported
	k.reported = cost.FromMS(j.TotalCostMS)
	return k.reported - before
}

// of returns the cost of an epoch that took so long until it was stored. Without an estimate of it, a share of that
// time counts, or the estimate of a later epoch if that is more.
func (k *costs) of(ctx context.Context, c *control.Client, id job.ID, e job.Epoch, took time.Duration) *carry.NodesCost {
	ctx, cancel := wait.WithTimeout(ctx, costMax)
	defer cancel()
	out := &carry.NodesCost{Stored: cost.Guess(took)}
	for {
		is, err := c.Job(ctx, id)
		if err != nil {
			return out
		}
		out.Nodes, out.Since = len(is.Nodes), out.Since+k.since(is.Job)
		if is.CostEpoch == e {
			out.Stored = cost.FromMS(is.CostMS)
		} else if is.CostEpoch > e {
			out.Stored = max(out.Stored, cost.FromMS(is.CostMS))
		}
		if is.CostEpoch >= e || is.State == job.Recovering || is.State.Final() || !wait.Sleep(ctx, costEvery) {
			return out
		}
	}
}
