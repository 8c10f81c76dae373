package scheduler

import (
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// Live commits the tentative epoch for one recovery, which moves pods off drained nodes and takes no rank back.
// All ranks stand frozen at that epoch, and the memory of the moving pods is on their new nodes, checked. It
// is on no disk, so a recovery that replaces this one returns to the newest epoch that is, or to the job's start.
type Live struct {
	Epoch job.Epoch `json:"epoch"`
	Moves []Move    `json:"moves"`
}

// Move says where a pod goes.
type Move struct {
	Pod job.PodIndex `json:"pod"`
	To  NodeRef      `json:"to"`
}

// Moves returns where the pods of a running job would go if they left drained nodes now, ascending.
func (s *State) Moves(j *Job) (moves []Move) {
	if j.State != job.Running || s.DrainedNodes(j) == nil {
		return nil
	}
	try := &txn{s: s.clone(), moved: map[job.NodeID]job.NodeID{}}
	pods, _ := try.depart(j.ID)
	for _, p := range pods {
		to := try.s.Jobs[j.ID].Pods[p].Node
		moves = append(moves, Move{Pod: p, To: NodeRef{Node: to, Boot: s.Nodes[to].Boot}})
	}
	return moves
}

// epochNow is an epoch of which only the machines are known: those that the pods are on.
func (s *State) epochNow(j *Job) *Epoch {
	now := &Epoch{Epoch: j.LastEpoch}
	for _, p := range j.Pods {
		now.Images = append(now.Images, PodImage{Pod: p.Index, Machine: s.Nodes[p.Node].Machine})
	}
	return now
}

// moveLive begins the recovery of a Recover with Live.
func (t *txn) moveLive(j *Job, c *Recover) *apierror.Error {
	switch {
	case c.Why != WhyDrained || j.Tentative == nil || j.Tentative.Epoch != c.Live.Epoch:
		return refuse(apierror.Stale, job.ExitInternal, "job %v: epoch %d is not tentative", j.ID, c.Live.Epoch)
	case !j.StartsAgain() && !j.Newest().whole():
		return refuse(apierror.Busy, job.ExitInternal, "job %v has no whole checkpoint to fall back on", j.ID)
	}
	l := loss{id: j.ID, why: c.Why, cause: c.Cause, live: c.Live.Epoch}
	moves := t.s.Moves(j)
	for _, m := range moves {
		l.pods = append(l.pods, m.Pod)
	}
	if len(moves) > 0 {
		j.Tentative = nil
		t.recover(l)
		j = t.s.Jobs[j.ID]
	}
	elsewhere := func(m Move) bool { return j.Pods[m.Pod].Node != m.To.Node }
	if len(moves) == 0 || !slices.Equal(moves, c.Live.Moves) || slices.ContainsFunc(moves, elsewhere) {
		return refuse(apierror.Stale, job.ExitInternal, "job %v: its ranks no longer go where their memory is", j.ID)
	}
	t.poolChanged()
	return nil
}

// StandsBy reports whether a node has a reason to keep a pod on standby for an incarnation: it is the pod's
// intended spare or the pod may move there, or the recovery that it waited for has begun.
func (s *State) StandsBy(node job.NodeID, id job.PodID, inc job.Incarnation) bool {
	j := s.Jobs[id.Job]
	if j == nil || j.State.Final() || id.Pod < 0 || int(id.Pod) >= len(j.Pods) {
		return false
	}
	p := j.Pods[id.Pod]
	if inc != j.Incarnation+1 {
		return inc == p.Built && p.Node == node
	}
	return p.Intended == node || j.Stays == "" && slices.ContainsFunc(s.Moves(j), func(m Move) bool { return m.Pod == id.Pod && m.To.Node == node })
}
