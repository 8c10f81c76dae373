package scheduler

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// room is what one node offers a job.
type room struct {
	node  job.NodeID
	slots int
	used  int // slots taken by other jobs
}

// Place decides which ranks go where: one pod per node that gets ranks, in the order of the host list or of
// the nodes' names. With map-by block a node is filled before the next one, with map-by node the ranks are
// assigned round-robin; rank-by numbers them the other way. A node has Spec.PPN slots if given, else those of
// the host list, else its own slots that other jobs have not taken. A job with its own launcher has one rank
// in each pod, its keeper, and Slots says how many processes the launcher may start there.
//
// Expected refusals: NoSuch for a host that is not alive here, NoRoom with a remedy.
func Place(s *State, spec *job.Spec) ([]job.PodPlacement, *apierror.Error) {
	rooms, r := s.rooms(spec)
	if r != nil {
		return nil, r
	}
	free, total := 0, 0
	for _, m := range rooms {
		free += max(m.slots-m.used, 0)
		total += m.slots
	}
	if free < spec.Processes() {
		return nil, noRoom(spec, rooms, free, total)
	}
	given := make([][]job.Rank, len(rooms))
	next := job.Rank(0)
	for i := range inTurns(shares(rooms, spec), cmp.Or(spec.RankBy, spec.MapBy)) {
		given[i] = append(given[i], next)
		next++
	}
	var pods []job.PodPlacement
	for i, ranks := range given {
		if len(ranks) == 0 {
			continue
		}
		p := job.PodPlacement{Pod: job.PodIndex(len(pods)), Node: rooms[i].node, Ranks: ranks}
		if spec.Launcher != "" {
			p.Ranks = []job.Rank{job.Rank(p.Pod)}
			p.Slots, p.Room = len(ranks), max(len(ranks), rooms[i].slots)
		}
		pods = append(pods, p)
	}
	return pods, nil
}

// shares returns how many ranks each room gets. The rooms must have enough slots for all ranks.
func shares(rooms []room, spec *job.Spec) []int {
	free, out := make([]int, len(rooms)), make([]int, len(rooms))
	for i, m := range rooms {
		free[i] = max(m.slots-m.used, 0)
	}
	left := spec.Processes()
	for i := range inTurns(free, spec.MapBy) {
		if left == 0 {
			break
		}
		out[i]++
		left--
	}
	return out
}

// inTurns yields the index of every share as many times as the share's value: one share after the other, or
// round-robin with job.MapByNode.
func inTurns(shares []int, by string) iter.Seq[int] {
	return func(yield func(int) bool) {
		row, rows := slices.Max(shares), 1 // how much of each share is taken at a time
		if by == job.MapByNode {
			row, rows = 1, row
		}
		for taken := range rows {
			for i, share := range shares {
				for range min(row, share-taken*row) {
					if !yield(i) {
						return
					}
				}
			}
		}
	}
}

// crowded reports whether some of the pods would share processors although they are on
// different nodes.
func (s *State) crowded(pods []job.PodPlacement) bool {
	seen := map[string]bool{}
	for _, p := range pods {
		m := s.Nodes[p.Node].Machine
		if m == nil || m.Kernel == "" {
			continue
		}
		if seen[m.Kernel] {
			return true
		}
		seen[m.Kernel] = true
	}
	return false
}

// rooms lists the nodes that may get ranks, in order.
func (s *State) rooms(spec *job.Spec) ([]room, *apierror.Error) {
	var out []room
	ranks := s.ranks()
	if len(spec.Hosts) == 0 || !slices.ContainsFunc(spec.Hosts, func(h job.HostSlots) bool { return !h.Spare }) {
		for _, n := range s.OpenNodes() {
			spare := slices.ContainsFunc(spec.Hosts, func(h job.HostSlots) bool { return h.Node == n.ID })
			if n.Role == Compute && !spare {
				out = append(out, roomOf(n, ranks[n.ID], 0, spec.PPN))
			}
		}
		if len(out) == 0 {
			return nil, refuse(apierror.NoRoom, job.ExitNoNodes, "no compute node is alive and not drained: `lam nodes` shows them")
		}
		return out, nil
	}
	for _, h := range spec.Hosts {
		n, ok := s.Nodes[h.Node]
		if !ok || n.State != Alive {
			return nil, refuse(apierror.NoSuch, job.ExitNoNodes, "host %q is not a living node of this cluster (alive: %s)", h.Node, s.aliveText())
		}
		if h.Spare {
			continue
		}
		if n.ByHealth {
			return nil, refuse(apierror.NoRoom, job.ExitNoNodes, "node %s is drained, as it fails its health check (%s): leave it out", n.ID, n.Unhealthy)
		}
		if n.Drained {
			return nil, refuse(apierror.NoRoom, job.ExitNoNodes, "node %s is drained: leave it out, or take it back with `lam drain --off %s`", n.ID, n.ID)
		}
		m := roomOf(n, ranks[n.ID], h.Slots, spec.PPN)
		if i := slices.IndexFunc(out, func(o room) bool { return o.node == m.node }); i >= 0 {
			if spec.PPN == 0 {
				out[i].slots += m.slots
			}
			continue
		}
		out = append(out, m)
	}
	return out, nil
}

func roomOf(n Node, ranks, slots, ppn int) room {
	switch {
	case ppn > 0:
		return room{node: n.ID, slots: ppn}
	case slots > 0:
		return room{node: n.ID, slots: slots}
	}
	return room{node: n.ID, slots: n.Slots, used: min(ranks, n.Slots)}
}

func (s *State) aliveText() string {
	var names []string
	for _, n := range s.AliveNodes() {
		names = append(names, string(n.ID))
	}
	return strings.Join(names, " ")
}

// noRoom says what is missing and what can be done about it.
func noRoom(spec *job.Spec, rooms []room, free, total int) *apierror.Error {
	have := fmt.Sprintf("%d slots", total)
	if free < total {
		have = fmt.Sprintf("%d free slots of %d", free, total)
	}
	var way []string
	if free > 0 {
		way = append(way, fmt.Sprintf("ask for %d or fewer", free))
	}
	if free < total && total >= spec.Processes() {
		way = append(way, "wait for other jobs to end")
	}
	ppn := (spec.Processes() + len(rooms) - 1) / len(rooms)
	way = append(way, "add nodes", fmt.Sprintf("or use -ppn %d to put more ranks on a node than it has slots", ppn))
	return refuse(apierror.NoRoom, job.ExitNoNodes, "%d ranks but %s on %s: %s", spec.Processes(), have, usertext.Count(len(rooms), "node", "nodes"), strings.Join(way, ", "))
}

// newPod gives a pod the hostname that stays with it wherever it goes. The caller assigns IP and MAC.
func newPod(spec *job.Spec, id job.ID, i job.PodIndex, p job.PodPlacement, boot job.Boot) Pod {
	name := fmt.Sprintf("lam-j%v-p%d", id, i)
	if int(i) < len(spec.Hostnames) {
		name = spec.Hostnames[i]
	}
	return Pod{
		Index: i, Node: p.Node, Boot: boot, Ranks: p.Ranks, Slots: p.Slots, Room: p.Room, Built: 1,
		Hostname: name,
	}
}

// nextMAC gives every build of a pod a name never used before in the cluster, so that a stale pod is not taken for its
// replacement. It has the form of a hardware address.
func (t *txn) nextMAC() string {
	t.s.LastBuild++
	n := t.s.LastBuild
	return fmt.Sprintf("02:%02x:%02x:%02x:%02x:%02x", byte(n>>32), byte(n>>24), byte(n>>16), byte(n>>8), byte(n))
}
