package scheduler

import (
	"cmp"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// home is the machine on which a pod's programs ran. They depend on its features.
type home struct {
	node    job.NodeID
	machine *job.Machine
	pids    job.PIDs // of the pod's job
}

// misfit says what keeps the programs from going on at node n, "" when nothing does.
func (h home) misfit(n Node) string {
	return cmp.Or(n.Machine.Lacks(h.machine), h.pids.Misfit(n.Machine))
}

// imageFits reports whether node n can run a pod of j from its image of an epoch.
func imageFits(n Node, j *Job, epoch *Epoch, p job.PodIndex) bool {
	return home{machine: epoch.Images[p].Machine, pids: j.Spec.PIDs}.misfit(n) == ""
}

// home returns the node that a pod is on or, while it waits for one, where its
// image was taken.
func (s *State) home(j *Job, p Pod) home {
	if p.Node != "" || j.Recovery == nil {
		return home{p.Node, s.Nodes[p.Node].Machine, j.Spec.PIDs}
	}
	return homeOf(j, j.recoveryEpoch(j.Recovery.Epoch), j.Recovery, p.Index)
}

// homeOf returns where the image was taken from which a recovery rebuilds pod p.
func homeOf(j *Job, epoch *Epoch, rec *Recovery, p job.PodIndex) home {
	i := slices.IndexFunc(rec.Lost, func(l LostPod) bool { return l.Pod == p })
	return home{rec.Lost[i].From, epoch.Images[p].Machine, j.Spec.PIDs}
}

// fitting returns the nodes of a list that can continue programs that ran at h.
func (s *State) fitting(nodes []job.NodeID, h home) []job.NodeID {
	return slices.DeleteFunc(slices.Clone(nodes), func(n job.NodeID) bool { return h.misfit(s.Nodes[n]) != "" })
}

// misfits lists which homes each node cannot take over, once per node and reason.
func (s *State) misfits(nodes []job.NodeID, homes []home) []job.Misfit {
	var out []job.Misfit
	for _, n := range nodes {
		first := len(out)
		for _, h := range homes {
			why := h.misfit(s.Nodes[n])
			if why == "" {
				continue
			}
			i := slices.IndexFunc(out[first:], func(f job.Misfit) bool { return f.Why == why })
			if i < 0 {
				i, out = len(out)-first, append(out, job.Misfit{Node: n, Why: why})
			}
			if h.node != "" { // "" when the log does not know the job's nodes
				out[first+i].From = append(out[first+i].From, h.node)
			}
		}
	}
	return out
}

// Misfits lists the spares that cannot take over some of a job's pods, so that
// its user knows before a node is lost. It returns nil for a job that would not
// be taken over.
func (s *State) Misfits(j *Job) []job.Misfit {
	if j.State.Final() || j.Spec.CkptInterval == 0 || j.Spec.OnFailure == job.OnFailureAbort {
		return nil
	}
	var homes []home
	for _, p := range j.Pods {
		homes = append(homes, s.home(j, p))
	}
	return s.misfits(s.spares(j), homes)
}

// enoughSpares refuses a job that asks for more spares than can take over its
// pods.
func (s *State) enoughSpares(j *Job) *apierror.Error {
	pool := 0
	for _, n := range s.OpenNodes() {
		if n.Role == Spare || slices.ContainsFunc(j.Spec.Hosts, func(h job.HostSlots) bool { return h.Spare && h.Node == n.ID }) {
			pool++
		}
	}
	if j.Spec.Spares > pool {
		return refuse(apierror.NoRoom, job.ExitNoNodes, "%d spares wanted but the pool has %d: ask for fewer, or boot with more (--spares %d)", j.Spec.Spares, pool, j.Spec.Spares)
	}
	misfits, unfit := s.Misfits(j), map[job.NodeID]bool{}
	for _, f := range misfits {
		unfit[f.Node] = true
	}
	if fit := pool - len(unfit); j.Spec.Spares > fit {
		return refuse(apierror.NoRoom, job.ExitNoNodes, "%d spares wanted but only %d of %d fit: %s", j.Spec.Spares, fit, pool, misfitsText(misfits))
	}
	return nil
}

// MisfitsOf says which living compute nodes the spare n could not replace; nil
// when n is no living spare.
func (s *State) MisfitsOf(n Node) []job.Misfit {
	if n.Role != Spare || n.State != Alive || n.Drained {
		return nil
	}
	var homes []home
	for _, o := range s.AliveNodes() {
		if o.Role == Compute {
			homes = append(homes, home{node: o.ID, machine: o.Machine})
		}
	}
	return s.misfits([]job.NodeID{n.ID}, homes)
}

// unfit lists the spares that cannot take the pods for which a recovery has no
// node.
func (s *State) unfit(j *Job, epoch *Epoch, rec *Recovery) []job.Misfit {
	var homes []home
	for _, l := range rec.Lost {
		if !placed(l) {
			homes = append(homes, homeOf(j, epoch, rec, l.Pod))
		}
	}
	return s.misfits(s.spares(j), homes)
}

// noSpareText explains to the user why a recovery has no spare.
func noSpareText(unfit []job.Misfit) string {
	if len(unfit) == 0 {
		return "there is no spare"
	}
	return "no spare fits (" + misfitsText(unfit) + ")"
}

func misfitsText(list []job.Misfit) string {
	var parts []string
	for _, f := range list {
		parts = append(parts, f.String())
	}
	return strings.Join(parts, "; ")
}
