package scheduler

import (
	"fmt"
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

func (t *txn) join(c *Join) *apierror.Error {
	if !job.ValidNode(c.Node) || c.Boot == 0 || c.Slots < 0 {
		return refuse(apierror.Malformed, job.ExitConfig, "join of node %q with boot %d and %d slots: not valid", c.Node, c.Boot, c.Slots)
	}
	old, known := t.s.Nodes[c.Node]
	if known {
		lowest := old.Boot
		if old.State != Alive {
			lowest++
		}
		if c.Boot < lowest {
			return &apierror.Error{
				Code: apierror.StaleBoot, Boot: lowest, Exit: job.ExitConfig,
				Text: "node " + string(c.Node) + ": that life of it is over; kill its pods and join as a new one",
			}
		}
		if old.State == Alive && c.Boot > old.Boot {
			t.die([]NodeRef{{Node: c.Node, Boot: old.Boot}}, 0, "returned with a new boot")
			old = t.s.Nodes[c.Node]
		}
	}
	n := Node{ID: c.Node, Addr: c.Addr, Boot: c.Boot, Session: c.Session, Role: c.Role, Slots: c.Slots, State: Alive, Machine: c.Machine, Network: c.Network}
	if n.Addresses = c.Addresses; n.Role == "" {
		n.Role = Compute
	}
	if known && (old.State != Left || !c.Fresh) { // otherwise a node could never leave for good
		n.Role, n.Drained, n.FreeBy = old.Role, old.Drained, old.FreeBy
		n.Unhealthy, n.Unchecked, n.Mending, n.ByHealth = old.Unhealthy, old.Unchecked, old.Mending, old.ByHealth
	}
	t.s.Nodes[c.Node] = n
	t.s.LastJob = max(t.s.LastJob, c.LastJob)
	if t.s.LastBuild == 0 {
		t.s.LastBuild = c.Builds
	}
	if known && old.State == Alive && old.Boot == c.Boot {
		if old.Session != c.Session {
			t.event(Event{Name: "node.session", Node: c.Node, Data: map[string]any{"session": c.Session}})
			t.poolChanged() // another version of lamd may report more about its machine
		}
		return nil
	}
	t.newView()
	t.event(Event{Name: "node.joined", Node: c.Node, Data: map[string]any{"boot": c.Boot, "role": string(n.Role), "slots": n.Slots, "view": t.s.View}})
	t.cameBack(c)
	t.poolChanged()
	return nil
}

func (t *txn) leave(c *Leave) *apierror.Error {
	n, ok := t.s.Nodes[c.Node]
	switch {
	case !ok:
		return refuse(apierror.NoSuch, job.ExitUsage, "there is no node %q: `lam nodes` lists them", c.Node)
	case n.State == Left:
		return nil
	case n.State == Dead: // only its vote is left to remove
		n.State = Left
		t.s.Nodes[c.Node] = n
		t.event(Event{Name: "node.left", Node: c.Node, Data: map[string]any{"view": t.s.View}})
		return nil
	}
	for _, id := range t.s.JobIDs() {
		for _, p := range t.s.Jobs[id].Pods {
			if !t.s.Jobs[id].State.Final() && p.Node == c.Node {
				return refuse(apierror.Busy, job.ExitUsage, "node %s holds ranks of job %v: vacate or end it first", c.Node, id)
			}
		}
	}
	if id := t.s.soleHolder(c.Node); id != 0 {
		first := ""
		if t.s.Jobs[id].State.Final() {
			first = fmt.Sprintf("`lam restart %v`, then ", id)
		}
		return refuse(apierror.Busy, job.ExitUsage, "node %s holds the only image of some ranks of job %v: %stry again after its next checkpoint", c.Node, id, first)
	}
	n.State = Left
	t.s.Nodes[c.Node] = n
	t.loseHolders([]job.NodeID{c.Node})
	t.newView()
	t.event(Event{Name: "node.left", Node: c.Node, Data: map[string]any{"view": t.s.View}})
	t.poolChanged()
	return nil
}

func (t *txn) declareDead(c *DeclareDead) *apierror.Error {
	var dead []NodeRef
	for _, r := range c.Nodes {
		if t.s.IsAlive(r) {
			dead = append(dead, r)
		}
	}
	if len(dead) == 0 {
		return refuse(apierror.Stale, job.ExitUsage, "none of those nodes is alive")
	}
	t.die(dead, c.DetectMS, c.Source)
	t.newView()
	t.poolChanged()
	return nil
}

// die marks nodes dead and starts the recoveries that follow. All deaths are
// handled at once, so that a rack that fails is one recovery per job.
func (t *txn) die(dead []NodeRef, detectMS float64, source string) {
	names := make([]job.NodeID, len(dead))
	for i, r := range dead {
		names[i] = r.Node
		n := t.s.Nodes[r.Node]
		n.State = Dead
		t.s.Nodes[r.Node] = n
		t.event(Event{Name: "node.dead", Node: r.Node, Data: map[string]any{"boot": r.Boot, "detect_ms": detectMS, "source": source}})
	}
	t.loseHolders(names)
	for _, id := range t.s.JobIDs() {
		old := t.s.Jobs[id]
		if old.State.Final() {
			continue
		}
		t.replace(id, dead)
		var lost []job.PodIndex
		var refs []NodeRef
		for _, p := range old.Pods {
			r := NodeRef{Node: p.Node, Boot: p.Boot}
			if slices.Contains(dead, r) {
				lost = append(lost, p.Index)
				if !slices.Contains(refs, r) {
					refs = append(refs, r)
				}
			}
		}
		switch {
		case len(lost) == 0 && old.Recovery != nil:
			t.needImages(id, "lost "+names2text(dead))
		case len(lost) > 0:
			t.recover(loss{id: id, pods: lost, dead: refs, why: WhyLost, cause: "lost " + names2text(refs), detectMS: detectMS})
		}
	}
}

// soleHolder returns a job that has an image of its newest epoch on that node
// alone, 0 when there is none.
func (s *State) soleHolder(node job.NodeID) job.ID {
	for _, id := range s.JobIDs() {
		e := s.Jobs[id].Newest()
		if e == nil {
			continue
		}
		for _, im := range e.Images {
			if len(im.Holders) == 1 && im.Holders[0] == node {
				return id
			}
		}
	}
	return 0
}

// loseHolders takes nodes out of all replica sets.
func (t *txn) loseHolders(nodes []job.NodeID) {
	for _, id := range t.s.JobIDs() {
		var j *Job
		for ei := range t.s.Jobs[id].Epochs {
			for ii, im := range t.s.Jobs[id].Epochs[ei].Images {
				left := slices.DeleteFunc(slices.Clone(im.Holders), func(h job.NodeID) bool { return slices.Contains(nodes, h) })
				if len(left) == len(im.Holders) {
					continue
				}
				if j == nil {
					j = t.job(id)
				}
				j.setHolders(ei, ii, left)
			}
		}
		if j != nil {
			t.changed(id)
		}
	}
}

// setHolders replaces a replica set in a job that may be written to.
func (j *Job) setHolders(epoch, image int, holders []job.NodeID) {
	images := slices.Clone(j.Epochs[epoch].Images)
	images[image].Holders = holders
	j.Epochs[epoch].Images = images
}

func (t *txn) newView() {
	t.s.View++
	t.acts = append(t.acts, Action{Kind: ActView})
}

// poolChanged gives spares to waiting recoveries, then updates the intended
// spare of every pod.
func (t *txn) poolChanged() {
	for _, id := range t.s.JobIDs() {
		j := t.s.Jobs[id]
		if j.State == job.Recovering && j.Recovery.Waiting {
			t.resumeWaiting(id)
		}
	}
	idle := t.s.idleNodes()
	for _, id := range t.s.JobIDs() {
		t.intend(id, idle)
	}
}

// podsPerSpare bounds the pods of a job that one spare is intended for, because the spare may receive all their
// images at every checkpoint; the leader sends it fewer if they are large. The images of other pods go to the job's
// own nodes, and are copied to a spare only when needed.
const podsPerSpare = 8

// intend chooses for every pod of a job the spare that would take it over, which also gets the first replica
// of its images. A choice that still fits is kept. idle is the result of idleNodes.
func (t *txn) intend(id job.ID, idle []Node) {
	old := t.s.Jobs[id]
	if old.State.Final() {
		return
	}
	spares := old.spares(idle)
	next, j, meant := 0, (*Job)(nil), map[job.NodeID]int{}
	for i, p := range old.Pods {
		pool := t.s.fitting(spares, t.s.home(old, p))
		pool = slices.DeleteFunc(slices.Clone(pool), func(n job.NodeID) bool { return meant[n] >= podsPerSpare })
		want := p.Intended
		if !slices.Contains(pool, want) {
			want = ""
			if len(pool) > 0 {
				want = pool[next%len(pool)]
			}
		}
		next++
		meant[want]++
		if want != p.Intended {
			if j == nil {
				j = t.job(id)
			}
			j.Pods[i].Intended = want
		}
	}
	if j != nil {
		t.changed(id)
	}
}

// idleNodes returns the open nodes without ranks.
func (s *State) idleNodes() []Node {
	ranks := s.ranks()
	return slices.DeleteFunc(s.OpenNodes(), func(n Node) bool { return ranks[n.ID] > 0 })
}

// spares returns the living spares, those named in the job's host list first.
func (s *State) spares(j *Job) []job.NodeID { return j.spares(s.idleNodes()) }

func (j *Job) spares(idle []Node) []job.NodeID {
	var own, others []job.NodeID
	for _, n := range idle {
		named := slices.ContainsFunc(j.Spec.Hosts, func(h job.HostSlots) bool { return h.Spare && h.Node == n.ID })
		switch {
		case j.on(n.ID):
		case named:
			own = append(own, n.ID)
		case n.Role == Spare:
			others = append(others, n.ID)
		}
	}
	return append(own, others...)
}

// ranksOn counts the ranks of jobs that have not ended on a node.
func (s *State) ranksOn(node job.NodeID) int { return s.ranks()[node] }

// ranks is ranksOn for every node.
func (s *State) ranks() map[job.NodeID]int {
	n := map[job.NodeID]int{}
	for _, j := range s.Jobs {
		if j.State.Final() {
			continue
		}
		for _, p := range j.Pods {
			n[p.Node] += p.processes()
		}
	}
	return n
}
