package migrate

import "github.com/lampause/lampause/image"

// groups distributes the processes among the seeds, which work in parallel. Processes that are related as parent
// and child, or by a session or process group, come from one seed. In a group, parents come before their children.
func (b *builder) groups() [][]*image.Process {
	related, outer := disjointSets{}, b.outerSession()
	for i := range b.m.Processes {
		p := &b.m.Processes[i]
		related.join(p.PID, p.PPID)
		related.join(p.PID, p.PGID)
		if p.SID != outer { // that one comes with every seed
			related.join(p.PID, p.SID)
		}
		for _, z := range p.Zombies {
			related.join(p.PID, z.PID)
			related.join(p.PID, z.Group)
		}
		if len(b.m.Containers) > 0 { // a container may span trees
			related.join(p.PID, b.m.Processes[0].PID)
		}
	}
	groups, seedOf := make([][]*image.Process, len(b.cfg.Seeds)), map[int]int{}
	for i := range b.m.Processes {
		p := &b.m.Processes[i]
		if p.Exited != nil {
			continue
		}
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
