package scheduler

import (
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// drain marks nodes as drained, or clears the mark. What they hold stays there until a Recover with
// WhyDrained is proposed. Jobs that cannot leave are reported.
func (t *txn) drain(c *Drain) *apierror.Error { return t.mark(c, false) }

// mark is drain for a user or, with byHealth, for the nodes' health checks.
func (t *txn) mark(c *Drain, byHealth bool) *apierror.Error {
	var marked []job.NodeID
	for _, id := range c.Nodes {
		n, ok := t.s.Nodes[id]
		switch {
		case !ok || n.State == Left:
			return refuse(apierror.NoSuch, job.ExitUsage, "there is no node %q: `lam nodes` lists them", id)
		case c.Due != 0 && (n.FreeBy == 0 || n.FreeBy > c.Due): // the drain was cancelled or postponed
			continue
		case !byHealth && n.Drained && n.FreeBy == 0 && n.Unhealthy != "" && !t.s.HealthIgnored: // only who holds it changes
			n.ByHealth = c.Off
			t.s.Nodes[id] = n
			continue
		case n.Drained == !c.Off && n.FreeBy == c.By && !n.ByHealth:
			continue
		}
		e := Event{Name: "node.drained", Node: id}
		switch {
		case c.Off:
			e.Name = "node.undrained"
		case c.Due != 0, byHealth && n.Drained:
			e.Name = "node.due"
		case byHealth:
			e.Data = map[string]any{"reason": n.Unhealthy}
		case c.By != 0:
			e.Data = map[string]any{"by": clockText(c.By)}
		}
		n.Drained, n.FreeBy, n.ByHealth = !c.Off, c.By, byHealth && !n.Drained
		t.s.Nodes[id] = n
		t.event(e)
		marked = append(marked, id)
	}
	for _, id := range t.s.JobIDs() {
		if j := t.s.Jobs[id]; j.Stays != "" && slices.ContainsFunc(marked, j.on) { // the job tries again to leave
			t.job(id).Stays = ""
		}
	}
	if !c.Off {
		for _, d := range t.s.Departures(marked) {
			if d.Stays != "" {
				t.event(Event{Name: "drain.stays", Job: d.Job, Data: map[string]any{"nodes": d.From, "reason": d.Stays}})
			}
		}
	}
	t.poolChanged()
	return nil
}

// clockText formats a wall-clock time for people and programs.
func clockText(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }

// OpenNodes returns the living nodes that may get new ranks and images, that is, those not drained, in the
// order of their names.
func (s *State) OpenNodes() []Node {
	return slices.DeleteFunc(s.AliveNodes(), func(n Node) bool { return n.Drained })
}

// Lasting counts the reliable holders of an image. It leaves out drained nodes, which may be gone soon, and
// shared directories, whose owner may remove the image.
func (s *State) Lasting(holders []job.NodeID) int {
	return len(slices.DeleteFunc(nodesOf(holders), func(n job.NodeID) bool { return s.Nodes[n].Drained }))
}

// Leaving returns the pods of a running job that are on drained nodes and can move elsewhere. stay names the
// pods that cannot, and is nil when there are none.
func (s *State) Leaving(j *Job) (pods []job.PodIndex, stay *apierror.Error) {
	try := &txn{s: s.clone(), moved: map[job.NodeID]job.NodeID{}}
	return try.depart(j.ID)
}

// depart places the pods of a job that are on drained nodes as a Recover would, from an
// epoch that is taken now.
func (t *txn) depart(id job.ID) (pods []job.PodIndex, stay *apierror.Error) {
	j := t.job(id)
	now := t.s.epochNow(j)
	l := loss{id: id, why: WhyDrained}
	was := slices.Clone(j.Pods)
	for _, p := range was {
		if t.s.Nodes[p.Node].Drained {
			l.pods = append(l.pods, p.Index)
		}
	}
	t.placeLost(j, now, t.nextRecovery(j, now.Epoch, l), l)
	var left []job.PodIndex
	var homes []home
	slots := 0
	for _, p := range l.pods {
		if j.Pods[p].Node != was[p].Node {
			pods = append(pods, p)
			continue
		}
		left = append(left, p)
		homes = append(homes, home{was[p].Node, now.Images[p].Machine, j.Spec.PIDs})
		slots = max(slots, was[p].processes())
	}
	if len(left) == 0 {
		return pods, nil
	}
	return pods, refuse(apierror.NoRoom, job.ExitNoNodes, "%s cannot go elsewhere: %s, nor another node with %d free slots that has no ranks of the job",
		ranksText(j, left), noSpareText(t.s.misfits(t.s.spares(j), homes)), slots)
}

// leaving is Leaving for a Recover.
func (t *txn) leaving(j *Job) ([]job.PodIndex, *apierror.Error) {
	if j.State != job.Running {
		return nil, refuse(apierror.Busy, job.ExitInternal, "job %v is %s", j.ID, j.State)
	}
	pods, stay := t.s.Leaving(j)
	if len(pods) == 0 && stay == nil {
		stay = refuse(apierror.Stale, job.ExitInternal, "job %v has no ranks on a drained node", j.ID)
	}
	if len(pods) == 0 {
		return nil, stay
	}
	return pods, nil
}
