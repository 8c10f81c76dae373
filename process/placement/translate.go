package placement

import (
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/cpus"
)

// Translate changes all nodes in m to those of this machine, where the threads are to have the affinities in m.
// Doing so again changes nothing.
func Translate(m *image.Manifest) { here().translate(m, nil) }

// Expect returns a translated copy of m, whose affinities may still be those of another machine.
func Expect(m *image.Manifest) *image.Manifest {
	if !here().hasSeveral() {
		return m
	}
	usable, _ := cpus.Usable() //nolint:errcheck // any then
	c := *m
	c.Processes, c.Objects = slices.Clone(m.Processes), slices.Clone(m.Objects)
	here().translate(&c, usable)
	return &c
}

// shift is the nodes of one thread's processors, before and after.
type shift struct{ from, to []int }

// translate replaces placements and threads, and changes neither. Threads stay within usable, unless that is nil.
func (h machine) translate(m *image.Manifest, usable cpus.Set) {
	if len(h.memory) == 0 {
		return
	}
	ofObjects := map[int][]shift{}
	for i := range m.Processes {
		p := &m.Processes[i]
		if p.Placement == nil || len(p.Placement.Threads) != len(p.Threads) {
			h.assume(p, usable)
			continue
		}
		shifts := make([]shift, len(p.Threads))
		for k := range shifts {
			shifts[k] = shift{p.Placement.Threads[k].Allowed, h.nodesFor(&p.Threads[k], usable)}
		}
		h.translateProcess(p, shifts)
		seen := map[int]bool{0: true}
		for k := range p.Maps {
			if id := p.Maps[k].Object; !seen[id] {
				ofObjects[id], seen[id] = append(ofObjects[id], shifts...), true
			}
		}
	}
	for i := range m.Objects {
		if o := &m.Objects[i]; o.Placement != nil {
			runs := parse(o.Placement.Pages)
			o.Placement = &image.Placement{Pages: h.follow(ofObjects[i+1], runs.nodes()).runs(runs).String()}
		}
	}
}

func (h machine) nodesFor(t *image.Thread, usable cpus.Set) []int {
	set := members(t.Affinity)
	if usable != nil {
		if set = common(set, usable); len(set) == 0 {
			set = usable
		}
	}
	return h.nodesOf(set)
}

// assume places a process without recorded nodes where its first thread would put pages, if that is certain.
func (h machine) assume(p *image.Process, usable cpus.Set) {
	if !h.hasSeveral() || len(p.Threads) == 0 {
		return
	}
	var nodes []int
	for i := range p.Threads {
		nodes = append(nodes, h.nodesFor(&p.Threads[i], usable)...)
	}
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)
	policy := p.Threads[0].MemPolicy
	if given := common(policyNodes(policy), h.memory); len(given) == 1 || len(given) > 1 && policy[0]&0xff == unix.MPOL_INTERLEAVE {
		nodes = given
	} else if len(nodes) != 1 {
		return
	}
	var cycle []byte
	for _, node := range nodes {
		cycle = append(cycle, byte(node))
	}
	p.Placement = &image.Placement{Pages: Runs{{0, string(cycle)}}.String(), SharedZeros: recorded(p).SharedZeros}
}

func (h machine) translateProcess(p *image.Process, shifts []shift) {
	was := p.Placement
	runs := parse(was.Pages)
	used := runs.nodes()
	for i := range p.Threads {
		used = append(used, policyNodes(p.Threads[i].MemPolicy)...)
	}
	for _, r := range was.Policies {
		used = append(used, policyNodes(r.Policy)...)
	}
	to := h.follow(shifts, used)
	now := &image.Placement{Pages: to.runs(runs).String(), SharedZeros: was.SharedZeros}
	p.Placement, p.Threads = now, slices.Clone(p.Threads)
	for i, t := range was.Threads {
		p.Threads[i].MemPolicy = to.policy(p.Threads[i].MemPolicy, h.memory)
		now.Threads = append(now.Threads, image.ThreadNodes{Allowed: shifts[i].to, Last: to[t.Last]})
	}
	for _, r := range was.Policies {
		now.Policies = append(now.Policies, image.MemoryPolicy{Range: r.Range, Policy: to.policy(r.Policy, h.memory)})
	}
}

// nodeMap leads from the nodes of an image to those of this machine.
type nodeMap map[int]int

// follow maps nodes to where the threads that ran on them go. The other nodes in used stay if they can, and
// different ones stay different while there are enough.
func (h machine) follow(shifts []shift, used []int) nodeMap {
	to := followThreads(shifts)
	isFree := func(node int) bool { return !slices.Contains(slices.Collect(maps.Values(to)), node) }
	used = slices.Compact(slices.Sorted(slices.Values(used)))
	for _, node := range common(used, h.memory) {
		if _, ok := to[node]; !ok && isFree(node) {
			to[node] = node
		}
	}
	for _, node := range used {
		if _, ok := to[node]; ok {
			continue
		}
		at := slices.IndexFunc(h.memory, isFree)
		if at < 0 {
			at = node % len(h.memory)
		}
		to[node] = h.memory[at]
	}
	return to
}

// followThreads lets the threads that were bound most closely to a node decide by majority where it goes.
func followThreads(shifts []shift) nodeMap {
	type ballot struct {
		width int
		votes map[int]int
	}
	to, ballots := nodeMap{}, map[int]ballot{}
	for _, s := range shifts {
		if len(s.to) == 0 {
			continue
		}
		stays := len(common(s.from, s.to)) == len(s.from)
		for i, node := range s.from {
			b, ok := ballots[node]
			if !ok || len(s.from) < b.width {
				b = ballot{len(s.from), map[int]int{}}
				ballots[node] = b
			}
			if len(s.from) > b.width {
				continue
			}
			choice := node
			if !stays {
				choice = s.to[i*len(s.to)/len(s.from)]
			}
			b.votes[choice]++
			if lead, ok := to[node]; !ok || b.votes[choice] > b.votes[lead] {
				to[node] = choice
			}
		}
	}
	return to
}

func (to nodeMap) runs(runs Runs) (out Runs) {
	for _, r := range runs {
		cycle := []byte(r.cycle)
		for i, node := range cycle {
			cycle[i] = byte(to[int(node)])
		}
		out = out.with(r.start, string(cycle))
	}
	return out
}

// policyNodes returns the nodes that a memory policy names by their numbers.
func policyNodes(policy []uint64) []int {
	if len(policy) < 2 || policy[0]&unix.MPOL_F_RELATIVE_NODES != 0 {
		return nil
	}
	return members(policy[1:])
}

// policy translates a memory policy. A strict binding keeps its number of nodes as far as memory has them, because
// the kernel kills a process whose nodes are full.
func (to nodeMap) policy(policy []uint64, memory []int) []uint64 {
	were, nodes := policyNodes(policy), map[int]bool{}
	if len(were) == 0 {
		return policy
	}
	for _, node := range were {
		nodes[to[node]] = true
	}
	for _, node := range slices.Concat(common(were, memory), memory) {
		if policy[0]&0xff == unix.MPOL_BIND && len(nodes) < len(were) {
			nodes[node] = true
		}
	}
	out := []uint64{policy[0]}
	for node := range nodes {
		for len(out) < 2+node/64 {
			out = append(out, 0)
		}
		out[1+node/64] |= 1 << (node % 64)
	}
	return out
}
