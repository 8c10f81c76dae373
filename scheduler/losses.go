package scheduler

import (
	"fmt"
	"slices"

	"github.com/lampause/lampause/job"
)

// Loss is what the loss of a node would mean for a job.
type Loss struct {
	Job   job.ID
	Ranks []job.Rank // of the job on that node, ascending
	Fate  job.Fate
	To    []job.NodeID // where these ranks would go on
	Why   string       // why the job would not simply continue
}

// IfLost returns what the loss of a living node would mean now for each affected job. voters are the nodes
// that vote for a leader. The answer comes from Step, which also decides after a real loss.
func (s *State) IfLost(node job.NodeID, voters []job.NodeID) ([]Loss, error) {
	lost := Command{DeclareDead: &DeclareDead{Nodes: []NodeRef{{Node: node, Boot: s.Nodes[node].Boot}}}}
	after, acts := Step(s, s.Index+1, lost)
	if len(acts) > 0 && acts[0].Refusal != nil {
		return nil, fmt.Errorf("loss of %s: %w", node, acts[0].Refusal)
	}
	leads := s.outvote(voters, node)
	var out []Loss
	for _, id := range s.JobIDs() {
		was, j := s.Jobs[id], after.Jobs[id]
		yields := was.YieldsTo == 0 && j.YieldsTo != 0
		if was.State.Final() || leads && !was.on(node) && !j.State.Final() && !yields {
			continue
		}
		l := Loss{Job: id}
		for _, p := range was.Pods {
			if p.Node == node {
				l.Ranks = append(l.Ranks, p.Ranks...)
			}
		}
		slices.Sort(l.Ranks)
		switch {
		case !leads:
			l.Fate, l.Why = job.StandsStill, "too few of the nodes that elect a leader would be left"
		case yields:
			l.Fate, l.Why = job.Yields, fmt.Sprintf("urgent job %v needs its processors", j.YieldsTo)
		default:
			l.judge(s, after, node)
		}
		out = append(out, l)
	}
	return out, nil
}

// outvote reports whether the living voters, not counting the given node, are a majority.
func (s *State) outvote(voters []job.NodeID, without job.NodeID) bool {
	living := 0
	for _, v := range voters {
		if v != without && s.Nodes[v].State == Alive {
			living++
		}
	}
	return 2*living > len(voters)
}

// judge compares the job before and after the loss of a node.
func (l *Loss) judge(before, after *State, node job.NodeID) {
	was, j := before.Jobs[l.Job], after.Jobs[l.Job]
	if j.State.Final() {
		l.Fate, l.Why = job.Ends, j.Reason
		return
	}
	var homes []home
	for i, p := range was.Pods {
		if p.Node != node {
			continue
		}
		homes = append(homes, before.home(was, p))
		if to := j.Pods[i].Node; to != "" && !slices.Contains(l.To, to) {
			l.To = append(l.To, to)
		}
	}
	shared := after.SharedNodes(j)
	switch {
	case j.Recovery.Waiting:
		l.Fate = job.Waits
	case slices.ContainsFunc(l.To, func(n job.NodeID) bool { return slices.Contains(shared, n) }):
		l.Fate = job.Shares
	default:
		l.Fate = job.GoesOn
		return
	}
	l.Why = noSpareText(before.misfits(before.spares(was), homes))
}
