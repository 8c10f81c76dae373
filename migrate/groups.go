package migrate

import "github.com/lampause/lampause/process/proctree"

// groups distributes the processes among the seeds, which work in parallel. Processes that are related as parent
// and child, or by a session or process group, come from one seed. In a group, parents come before their children.
func (b *builder) groups() [][]proctree.Process {
	related, outer := disjointSets{}, proctree.OuterSession(b.tree)
	for _, p := range b.tree {
		related.join(p.PID, p.Parent)
		related.join(p.PID, p.Group)
		if p.Session != outer { // that one comes with every seed
			related.join(p.PID, p.Session)
		}
		if len(b.m.Containers) > 0 { // a container may span trees
			related.join(p.PID, b.tree[0].PID)
		}
	}
	groups, seedOf := make([][]proctree.Process, len(b.cfg.Seeds)), map[int]int{}
	for _, p := range b.tree {
		set := related.find(p.PID)
		if _, ok := seedOf[set]; !ok {
			seedOf[set] = len(seedOf) % len(groups)
		}
		groups[seedOf[set]] = append(groups[seedOf[set]], p)
	}
	return groups
}

// disjointSets is a union-find structure of pids.
type disjointSets map[int]int

func (s disjointSets) find(pid int) int {
	for s[pid] != 0 {
		pid = s[pid]
	}
	return pid
}

// join unites the sets of two pids. 0 is no pid.
func (s disjointSets) join(a, b int) {
	if a, b = s.find(a), s.find(b); a != b && b != 0 {
		s[a] = b
	}
}
