package scheduler

import (
	"slices"

	"github.com/lampause/lampause/job"
)

// on reports whether the job has a pod on a node.
func (j *Job) on(node job.NodeID) bool {
	return slices.ContainsFunc(j.Pods, func(p Pod) bool { return p.Node == node })
}

// shareNode chooses a node for a pod when every remaining node already has a pod of the job. It picks the
// node where the pod takes the least processor time from others. Nodes on which only other jobs have ranks
// are never oversubscribed. It returns "" when there is no such node, and always for jobs whose users did not
// allow sharing (job.NoSpareShare).
func (s *State) shareNode(j *Job, epoch *Epoch, l lost) job.NodeID {
	best, least, slots := job.NodeID(""), 0, 0
	if j.Spec.NoSpare != job.NoSpareShare {
		return best
	}
	on := s.ranks()
	for _, n := range s.OpenNodes() {
		used, beside := on[n.ID], j.on(n.ID)
		ranks := used + j.Pods[l.pod].processes()
		switch {
		case slices.Contains(l.avoid, n.ID) || n.Slots == 0 || !imageFits(n, j, epoch, l.pod):
		case !beside && used > 0 && ranks > n.Slots:
		case best == "" || ranks*slots < least*n.Slots:
			best, least, slots = n.ID, ranks, n.Slots
		}
	}
	return best
}

// SharedNodes returns the nodes on which pods of a job compete for processors because there was no spare.
func (s *State) SharedNodes(j *Job) []job.NodeID {
	var out []job.NodeID
	pods := map[job.NodeID]int{}
	for _, p := range j.Pods {
		if pods[p.Node]++; pods[p.Node] == 2 && p.Node != "" && !j.State.Final() && s.ranksOn(p.Node) > s.Nodes[p.Node].Slots {
			out = append(out, p.Node)
		}
	}
	slices.SortFunc(out, func(a, b job.NodeID) int { return compareNames(string(a), string(b)) })
	return out
}

// Spread returns the pods that can move from SharedNodes to nodes of their own, now that there are nodes
// without ranks. It returns none for a job that would lose something in a rollback to its newest epoch: only
// `lam drain` moves such a job.
func (s *State) Spread(j *Job) []job.PodIndex {
	var out []job.PodIndex
	if !j.goesBackWhole() {
		return out
	}
	shared, stays := s.SharedNodes(j), map[job.NodeID]bool{}
	free := slices.DeleteFunc(s.idleNodes(), func(n Node) bool { return n.Slots == 0 })
	for _, p := range j.Pods {
		if !slices.Contains(shared, p.Node) || !stays[p.Node] {
			stays[p.Node] = true // the first pod of a node
			continue
		}
		if i := slices.IndexFunc(free, func(n Node) bool { return s.home(j, p).misfit(n) == "" }); i >= 0 {
			out, free = append(out, p.Index), slices.Delete(free, i, i+1)
		}
	}
	return out
}

// goesBackWhole reports whether a rollback to the newest epoch undoes everything that the ranks did.
func (j *Job) goesBackWhole() bool {
	e := j.Newest()
	return e != nil && j.Spec.Undoes() && !slices.ContainsFunc(e.Images, func(im PodImage) bool {
		w := im.Written
		return len(w.Outside)+len(w.Stay.Outside)+len(w.Stay.Notes) > 0
	})
}
