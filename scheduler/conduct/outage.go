package conduct

import (
	"slices"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// Await says which silent nodes a leader waits for, instead of declaring them dead: those without which a job could not
// go on. Fast detection pays only where a spare can take over.
type Await struct {
	Limit  time.Duration // of one wait; 0 means that no node is waited for
	Needed job.NodeID    // a node that no spare can replace, as it has the jobs' client; may be empty
}

// examineEvery is how often gossip looks again at a node that is waited for.
const examineEvery = 2 * time.Second

// outage is the wait for silent nodes. No node gets a lease meanwhile, so that no program sees its peers missing. No
// checkpoint begins, no failure is judged, and no request runs out of time.
type outage struct {
	l       *Leader
	active  bool
	last    time.Duration // when it was last active
	examine time.Duration // when gossip is asked next
}

// withhold returns those of the nodes with a verdict that are not waited for.
func (o *outage) withhold(nodes []scheduler.NodeRef, doubts map[scheduler.NodeRef]*doubt) []scheduler.NodeRef {
	l := o.l
	lost := slices.DeleteFunc(slices.Clone(nodes), func(ref scheduler.NodeRef) bool {
		return !doubts[ref].final && l.now < doubts[ref].since+l.cfg.Await.Limit
	})
	if o.active = false; len(lost) > 0 {
		return lost // the others are weighed afterwards
	}
	needed := slices.ContainsFunc(nodes, func(ref scheduler.NodeRef) bool { return ref.Node == l.cfg.Await.Needed })
	if len(nodes) == 0 || !needed && o.canLose(nodes) {
		return nodes
	}
	o.active, o.last = true, l.now
	if l.now >= o.examine {
		o.examine = l.now + examineEvery
		for _, ref := range nodes {
			l.emit(Examine{Node: ref})
		}
	}
	return nil
}

// canLose reports whether there is a job, and each could go on at once, or deliver its output, if these nodes died.
func (o *outage) canLose(nodes []scheduler.NodeRef) bool {
	st := o.l.st
	next, _ := scheduler.Step(st, st.Index, scheduler.Command{DeclareDead: &scheduler.DeclareDead{Nodes: nodes}})
	for id, j := range st.Jobs {
		after := next.Jobs[id]
		stops := after == nil || after.State.Final() || after.Recovery != nil && after.Recovery.Waiting
		if stops && (!j.State.Final() || j.Own && !j.Retired) {
			return false
		}
	}
	return len(st.Jobs) > 0
}

// excuses reports whether an outage overlaps the time since t.
func (o *outage) excuses(t time.Duration) bool { return o.active || o.last > t }
