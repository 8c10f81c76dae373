package lead

import (
	"context"
	"slices"

	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// renew decides whether a node's leases may be renewed. The steps of the core grow with the jobs, so only a node that
// is dead, or about to be declared so, waits for them.
func (t *term) renew(ctx context.Context, node scheduler.NodeRef) (bool, error) {
	if t.renewAtOnce(node) {
		return true, nil
	}
	return look(ctx, t, func(c *conduct.Leader) bool { return c.Renew(t.now(), node) })
}

// renewAtOnce grants a lease, and queues that fact for the core. The state is read under the lock of the queue, and the
// core gets every state through that queue. So the core learns of the lease before it learns of the node's death.
func (t *term) renewAtOnce(node scheduler.NodeRef) bool {
	if verdicts := t.verdicts.Load(); verdicts == nil || slices.Contains(*verdicts, node) {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.actor.state().IsAlive(node) && t.postLocked(func(c *conduct.Leader) []conduct.Action {
		c.RecordLease(t.now(), node)
		return nil
	})
}
