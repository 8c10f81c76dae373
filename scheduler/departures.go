package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// Departure predicts what will happen to the ranks that a job has on drained nodes.
type Departure struct {
	Job   job.ID
	From  []job.NodeID // in the order of the pods, each once
	Stays string       // why some cannot leave; "" when all can
}

// Departures predicts how jobs will leave drained nodes. It considers them in turn: a spare that one job
// takes is not available to the next.
func (s *State) Departures(nodes []job.NodeID) []Departure {
	var out []Departure
	try := &txn{s: s.clone()}
	for _, id := range s.JobIDs() {
		try.moved = map[job.NodeID]job.NodeID{}
		j := s.Jobs[id]
		d := Departure{Job: id}
		for _, p := range j.Pods {
			if !j.State.Final() && slices.Contains(nodes, p.Node) && !slices.Contains(d.From, p.Node) {
				d.From = append(d.From, p.Node)
			}
		}
		if len(d.From) == 0 {
			continue
		}
		d.Stays = try.stays(j)
		out = append(out, d)
	}
	return out
}

// stays says why ranks of a job cannot leave drained nodes, "" when they can.
func (t *txn) stays(j *Job) string {
	if j.State == job.Recovering && j.Recovery.Waiting {
		return "it waits for a spare"
	}
	if _, stay := t.depart(j.ID); stay != nil {
		return stay.Text
	}
	if j.Suspended {
		return fmt.Sprintf("it is suspended, and leaves once it runs again (`lam resume %v`)", j.ID)
	}
	if why := j.Exposed(); why != "" {
		return "it cannot be checkpointed: " + why
	}
	return ""
}

// Stranded says why ranks of a running job cannot leave drained nodes; "" when all can.
func (s *State) Stranded(j *Job) string {
	if j.State != job.Running || s.DrainedNodes(j) == nil {
		return ""
	}
	try := &txn{s: s.clone(), moved: map[job.NodeID]job.NodeID{}}
	return cmp.Or(try.stays(j), j.Stays)
}

// DrainedNodes returns the drained nodes on which a job has pods.
func (s *State) DrainedNodes(j *Job) (out []job.NodeID) {
	for _, n := range j.nodes() {
		if s.Nodes[n].Drained {
			out = append(out, n)
		}
	}
	return out
}

func (t *txn) stay(c *Stay) *apierror.Error {
	j, r := t.live(c.Job, 0)
	if r != nil {
		return r
	}
	if nodes := t.s.DrainedNodes(j); j.Stays != c.Reason && nodes != nil {
		j.Stays = c.Reason
		t.event(Event{Name: "drain.stays", Job: j.ID, Data: map[string]any{"nodes": nodes, "reason": c.Reason}})
		t.changed(j.ID)
	}
	return nil
}

// Departing returns the pods that leave drained nodes after the next checkpoint of a running job. now says
// that some must leave, so the checkpoint is to be taken at once. While there is still time, no pods move if
// they would take processors from others.
func (s *State) Departing(j *Job) (pods []job.PodIndex, now bool) {
	if s.DrainedNodes(j) == nil {
		return nil, false
	}
	try := &txn{s: s.clone(), moved: map[job.NodeID]job.NodeID{}}
	pods, _ = try.depart(j.ID)
	now = slices.ContainsFunc(pods, func(p job.PodIndex) bool { return s.Nodes[j.Pods[p].Node].FreeBy == 0 })
	if !now && try.s.displaces(try.s.Jobs[j.ID], pods) {
		return nil, false
	}
	return pods, now
}

// displaces reports whether pods of a job take processors from others where they were just placed.
func (s *State) displaces(j *Job, pods []job.PodIndex) bool {
	shared := s.SharedNodes(j)
	for low := range s.yields() {
		if s.Jobs[low].YieldsTo == 0 {
			return true
		}
	}
	return slices.ContainsFunc(pods, func(p job.PodIndex) bool { return slices.Contains(shared, j.Pods[p].Node) })
}

// strayMax is how many recoveries in a row may try to rebuild a pod from a drained node elsewhere. Each tries
// a different node.
const strayMax = 3

// drainedHome returns the drained node that a pod is leaving, if the pod can still run there, and ""
// otherwise. Staying is better than waiting for a node, or failing until the job ends.
func (s *State) drainedHome(j *Job, epoch *Epoch, rec *Recovery, lp *LostPod) job.NodeID {
	n := s.Nodes[lp.From]
	was := slices.Contains(rec.Old, OldPod{Pod: lp.Pod, Place: NodeRef{Node: n.ID, Boot: n.Boot}})
	taken := j.Spec.NoSpare != job.NoSpareShare && slices.ContainsFunc(j.Pods, func(p Pod) bool { return p.Node == n.ID && p.Index != lp.Pod })
	if !was || n.State != Alive || !n.Drained || taken || !imageFits(n, j, epoch, lp.Pod) {
		return ""
	}
	return n.ID
}

// places returns the nodes that a pod has been on since the recovery began.
func (r *Recovery) places(pod job.PodIndex) (out []job.NodeID) {
	for _, o := range r.Old {
		if o.Pod == pod {
			out = append(out, o.Place.Node)
		}
	}
	return out
}

// Ranks start to leave a node ahead of its deadline by departBefore plus departTimes times the total duration
// of the last checkpoints of the jobs on it.
const (
	departBefore = 10 * time.Minute
	departTimes  = 3
)

// DepartBy returns the latest time at which ranks must leave a node that has to be free at by.
func (s *State) DepartBy(node job.NodeID, by time.Time) time.Time {
	took := 0.0
	for _, j := range s.Jobs {
		if e := j.Newest(); e != nil && !j.State.Final() && j.on(node) {
			took += e.StallMS + e.TimesMS["write"]
		}
	}
	return by.Add(-departBefore - time.Duration(departTimes*took)*time.Millisecond)
}

// Due returns the command to propose when it is time to free drained nodes, nil when no node is due.
func (s *State) Due(now time.Time) *Drain {
	d := &Drain{}
	for _, n := range s.SortedNodes() {
		if n.FreeBy != 0 && n.State != Left && !now.Before(s.DepartBy(n.ID, time.UnixMilli(n.FreeBy))) {
			d.Nodes, d.Due = append(d.Nodes, n.ID), max(d.Due, n.FreeBy)
		}
	}
	if d.Nodes == nil {
		return nil
	}
	return d
}
