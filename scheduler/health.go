package scheduler

import (
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// Health is the outcome of a node's health check. With both texts empty, the node has passed it.
type Health struct {
	Node      NodeRef `json:"node"`
	Unhealthy string  `json:"unhealthy,omitempty"` // why it has failed
	Unchecked string  `json:"unchecked,omitempty"` // why the check could not be run; the last verdict stands
	Mending   bool    `json:"mending,omitempty"`   // it has passed, but not often enough to count as healthy
}

// health records the outcome of a check. followHealth draws the consequences.
func (t *txn) health(c *Health) *apierror.Error {
	if !t.s.IsAlive(c.Node) {
		return refuse(apierror.Stale, job.ExitUsage, "boot %d of node %s is not alive", c.Node.Boot, c.Node.Node)
	}
	old := t.s.Nodes[c.Node.Node]
	n := old
	switch n.Unchecked = c.Unchecked; {
	case c.Mending:
		n.Mending = n.Unhealthy != ""
	case c.Unchecked == "":
		n.Unhealthy, n.Mending = c.Unhealthy, false
	}
	t.s.Nodes[n.ID] = n
	switch {
	case n.Unchecked != "" && old.Unchecked == "":
		t.event(Event{Name: "node.unchecked", Node: n.ID, Data: map[string]any{"reason": n.Unchecked}})
	case n.Unhealthy != "" && old.Unhealthy == "":
		t.event(Event{Name: "node.unhealthy", Node: n.ID, Data: map[string]any{"reason": n.Unhealthy}})
	case n.Unhealthy+n.Unchecked == "" && old.Unhealthy+old.Unchecked != "":
		t.event(Event{Name: "node.healthy", Node: n.ID})
	}
	return nil
}

// mostFail reports whether more than half of the nodes in service fail their checks. Then the fault is likely
// in the check or in what all nodes share, and moving ranks would not help.
func (s *State) mostFail() bool {
	failing, all := 0, 0
	for _, n := range s.Nodes {
		if n.State != Alive || n.Drained && !n.ByHealth {
			continue
		}
		if all++; n.Unhealthy != "" {
			failing++
		}
	}
	return 2*failing > all
}

// followHealth drains the living nodes that fail their checks, and takes that back when they pass or when
// most nodes fail. A drain by a user is never taken back, but a failure ends its grace. It follows every
// command that changes nodes.
func (t *txn) followHealth() {
	if ignore := t.s.mostFail(); ignore != t.s.HealthIgnored {
		t.s.HealthIgnored = ignore
		t.event(Event{Name: map[bool]string{true: "health.ignored", false: "health.heeded"}[ignore]})
	}
	var back, out []job.NodeID
	for _, n := range t.s.AliveNodes() {
		unfit := n.Unhealthy != "" && !t.s.HealthIgnored
		switch {
		case !unfit && n.ByHealth:
			back = append(back, n.ID)
		case unfit && !n.Mending && (!n.Drained || n.FreeBy != 0): // after a common fault, nodes mend one by one
			out = append(out, n.ID)
		}
	}
	// The log knows all of these nodes, so nothing is refused.
	if back != nil {
		_ = t.mark(&Drain{Nodes: back, Off: true}, true)
	}
	if out != nil {
		_ = t.mark(&Drain{Nodes: out}, true)
	}
}
