package layout

import (
	"cmp"
	"slices"

	"github.com/lampause/lampause/batch/internal/step/options"
)

// Share is the part of a step on one node.
type Share struct {
	Node  Node
	Ranks []int
	// CPUs are positions among the job's CPUs on the node. Unlike the kernel's numbers, they stay valid
	// after a restart.
	CPUs     []int
	MemoryMB int
}

// Layout is the shares of a step, in the order of SLURM_NODEID.
type Layout []Share

// Tasks returns the size of the step.
func (l Layout) Tasks() (n int) {
	for _, s := range l {
		n += len(s.Ranks)
	}
	return n
}

// maxTasksPerNode is Slurm's default bound for --overcommit.
const maxTasksPerNode = 512

// offer is what other steps have left of a node.
type offer struct {
	node  Node
	index int // in the allocation
	cpus  []int
	room  int // the most tasks that it can take
	tasks int // those that it gets
}

// Place lays the step out beside the shares of running steps. It returns nil if there is no room.
func (r *Request) Place(running []Share) Layout {
	offers := r.choose(r.offers(running))
	if offers == nil {
		return nil
	}
	l := make(Layout, len(offers))
	for rank, i := range r.assign(offers) {
		l[i].Ranks = append(l[i].Ranks, rank)
	}
	for i, o := range offers {
		s := &l[i]
		if len(s.Ranks) > o.room && len(o.cpus) < o.node.CPUs {
			return nil // only an arbitrary distribution asks for more, and may overfill a node that it has alone
		}
		if s.Node, s.CPUs = o.node, o.cpus; r.Exact {
			s.CPUs = o.cpus[:min(len(o.cpus), len(s.Ranks)*r.CPUsPerTask)]
		}
		s.MemoryMB = cmp.Or(r.MemPerNodeMB, r.MemPerCPUMB*len(s.CPUs))
	}
	return l
}

// offers lists the nodes that have room for a task.
func (r *Request) offers(running []Share) (offers []offer) {
	byNode := map[string][]Share{}
	if !r.Overlap {
		for _, s := range running {
			byNode[s.Node.Name] = append(byNode[s.Node.Name], s)
		}
	}
	for i, node := range r.Nodes {
		o, memory, taken := offer{node: node, index: i}, node.MemoryMB, map[int]bool{}
		for _, s := range byNode[node.Name] {
			memory -= s.MemoryMB
			for _, cpu := range s.CPUs {
				taken[cpu] = true
			}
		}
		for cpu := range node.CPUs {
			if !taken[cpu] {
				o.cpus = append(o.cpus, cpu)
			}
		}
		if o.room = r.room(o, memory); o.room > 0 {
			offers = append(offers, o)
		}
	}
	return offers
}

func (r *Request) room(o offer, memoryMB int) int {
	cpus, accounted := len(o.cpus), o.node.MemoryMB > 0
	if !r.Exact && cpus < o.node.CPUs || accounted && r.MemPerNodeMB > max(memoryMB, 0) {
		return 0
	}
	if accounted && r.MemPerCPUMB > 0 {
		cpus = min(cpus, memoryMB/r.MemPerCPUMB)
	}
	room := cpus / r.CPUsPerTask
	if r.Overcommit && cpus > 0 {
		room = max(room, maxTasksPerNode)
	}
	if r.Tasks == 0 && room < r.TasksPerNode {
		return 0
	}
	return min(room, cmp.Or(r.TasksPerNode, room))
}

// choose picks the step's nodes: the required ones, then the least busy or, if those are too small, the largest.
func (r *Request) choose(offers []offer) []offer {
	var required, others []offer
	names := distinct(r.Required)
	for _, o := range offers {
		if slices.Contains(names, o.node.Name) {
			required = append(required, o)
		} else {
			others = append(others, o)
		}
	}
	if len(required) < len(names) {
		return nil
	}
	slices.SortStableFunc(others, func(a, b offer) int { return (a.node.CPUs - len(a.cpus)) - (b.node.CPUs - len(b.cpus)) })
	chosen := r.take(required, others)
	if chosen == nil {
		slices.SortStableFunc(others, func(a, b offer) int { return b.room - a.room })
		chosen = r.take(required, others)
	}
	slices.SortFunc(chosen, func(a, b offer) int { return a.index - b.index })
	return chosen
}

// take adds nodes up to the maximum, or only as needed when packing. It returns nil if they do not suffice.
func (r *Request) take(required, others []offer) []offer {
	chosen, room := slices.Clone(required), 0
	for _, o := range chosen {
		room += o.room
	}
	enough := func() bool { return len(chosen) >= r.MinNodes && room >= r.tasksOn(len(chosen)) }
	for _, o := range others {
		if len(chosen) >= r.MaxNodes || r.Distribution.Pack && enough() {
			break
		}
		chosen, room = append(chosen, o), room+o.room
	}
	if !enough() {
		return nil
	}
	return chosen
}

// assign returns the index of each rank's node.
func (r *Request) assign(offers []offer) (nodes []int) {
	d, tasks := r.Distribution, r.tasksOn(len(offers))
	batch := tasks // consecutive ranks that a node gets
	switch {
	case d.Nodes == options.Arbitrary:
		for _, name := range r.Required {
			nodes = append(nodes, slices.IndexFunc(offers, func(o offer) bool { return o.node.Name == name }))
		}
		return nodes
	case d.Nodes == options.Cyclic:
		return r.deal(offers, tasks, 1)
	case d.Nodes == options.Plane:
		batch = d.PlaneSize
		r.deal(offers, tasks, batch)
	case d.Pack:
		r.deal(offers, tasks, tasks)
	default:
		r.deal(offers, tasks, 1)
	}
	for given := 0; len(nodes) < tasks; given += batch {
		for i, o := range offers {
			for range min(batch, o.tasks-given) {
				nodes = append(nodes, i)
			}
		}
	}
	return nodes
}

// deal decides how many tasks each node gets: one at first, then batch after batch while it has CPUs, then
// what must be overcommitted. It returns the nodes in the order in which they got their tasks.
func (r *Request) deal(offers []offer, tasks, batch int) (nodes []int) {
	round := func(limit func(offer) int) bool {
		before := len(nodes)
		for i := range offers {
			o := &offers[i]
			for range min(min(limit(*o), o.room)-o.tasks, tasks-len(nodes)) {
				o.tasks++
				nodes = append(nodes, i)
			}
		}
		return len(nodes) > before
	}
	round(func(offer) int { return 1 })
	level := max(batch, 2)
	for round(func(o offer) int { return min(level, len(o.cpus)/r.CPUsPerTask) }) {
		level += batch
	}
	for len(nodes) < tasks {
		round(func(o offer) int { return o.tasks + max(r.Distribution.PlaneSize, 1) })
	}
	return nodes
}
