package slurmjob

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/nodes"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/base/usertext"
)

// spread says where the ranks of a program run in a job of Slurm with several nodes. Spares
// are its last nodes.
type spread struct {
	hosts  []hostfile.Entry // with the ranks that they have, or may get, as slots
	ranks  int
	spares int
	moved  int // as in view
}

// String is for users.
func (s spread) String() string { return nodes.PlacementText(s.hosts, s.ranks, s.spares) }

// crowded returns a warning if a node has fewer CPUs than ranks, else "". here is how many CPUs a step
// has really got on this node.
func (s spread) crowded(getenv func(string) string, here int) string {
	cpus := map[string]int{}
	all, err1 := hostfile.ParseList("SLURM_JOB_NODELIST", getenv("SLURM_JOB_NODELIST"))
	granted, err2 := counts(getenv("SLURM_JOB_CPUS_PER_NODE"))
	if err1 == nil && err2 == nil && len(all) == len(granted) {
		for i, n := range all {
			cpus[n.Host] = granted[i]
		}
	}
	cpus[getenv("SLURMD_NODENAME")] = here
	for _, h := range s.hosts[:len(s.hosts)-s.spares] {
		switch n, known := cpus[h.Host]; {
		case known && s.moved > 0 && n < h.Slots*cpusPerTask(getenv):
			return fmt.Sprintf("the spares leave their tasks to the other nodes, so %d tasks share the %d CPUs and the memory that the job has on %s: "+
				"to give them room, ask for --nodes and --ntasks-per-node in place of --ntasks", h.Slots, n, h.Host)
		case known && n < h.Slots:
			return fmt.Sprintf("%s has fewer CPUs (%d) than ranks (%d), which slows the job down: ask sbatch for a CPU for each rank", h.Host, n, h.Slots)
		}
	}
	return ""
}

// spreadOver follows srun: the program has as many ranks as the command or the job says, on
// as many nodes as they need, each node at least one of them, and the first nodes the most.
// The last nodes are kept free, as many as spares says. The ranks that the job allocates to those nodes
// are left out, unless the command or the job says how many there are. Nodes missing from living were lost, and
// count as used-up spares; "" means that all are alive.
//
// A job that is run again may have fewer nodes than before. What does not fit there is no
// error then: a program that is stored goes on with the ranks that it has.
//
// Expected errors: one for users, when the ranks do not fit.
func spreadOver(c Command, spares int, living string, getenv func(string) string) (s spread, err error) {
	if s.hosts, err = hostfile.ParseList("SLURM_JOB_NODELIST", getenv("SLURM_JOB_NODELIST")); err != nil {
		return s, err
	}
	fits, asked, err := room(c, len(s.hosts), getenv)
	if err != nil {
		return s, err
	}
	alive, err := s.lostLast(fits, living)
	if err != nil {
		return s, err
	}
	again := system.Continues(getenv)
	if again {
		spares = min(spares, len(s.hosts)-1)
	}
	use := len(s.hosts) - spares
	if use < 1 {
		return s, fmt.Errorf("the job has %d nodes, and %d spares leave none for ranks", len(s.hosts), spares)
	}
	if c.Nodes != "" {
		n, err := strconv.Atoi(c.Nodes)
		if err != nil || n < 1 || n > use && !again {
			return s, fmt.Errorf("--nodes=%s: %s can have ranks", c.Nodes, usertext.Count(use, "node", "nodes"))
		}
		use = min(n, use)
	} else if asked && c.PerNode == 0 && spares > 0 {
		v, err := viewOf(use, getenv)
		if err != nil {
			return s, err
		}
		if s.moved = v.moved; v.moved > 0 {
			copy(fits, v.tasks)
		}
	}
	fit := 0
	for _, n := range fits[:use] {
		fit += n
	}
	switch s.ranks = c.Tasks; {
	case s.ranks > fit && !again:
		return s, fmt.Errorf("%d ranks do not fit on %s, with room for %d: ask for more nodes with sbatch", s.ranks, usertext.Count(use, "node", "nodes"), fit)
	case s.ranks == 0 && asked:
		s.ranks = fit
	case s.ranks == 0:
		s.ranks = use
	}
	if use = min(use, s.ranks); use > alive {
		alive = len(s.hosts) // the boot fails, which has the job run again where that helps
	}
	most, left := 0, s.ranks-use // beyond one for each
	for i := range use {
		more := min(fits[i]-1, left)
		left -= more
		s.hosts[i].Slots = 1 + more
		most = max(most, 1+more)
	}
	for i := use; i < len(s.hosts); i++ {
		s.hosts[i].Slots = most // so that it can stand in for any
	}
	s.hosts, s.spares = s.hosts[:alive], alive-use
	return s, nil
}

// lostLast moves the nodes that are not in living to the end, each with its number in fits, and returns how
// many are alive.
//
// Expected errors: one that quotes a malformed list.
func (s *spread) lostLast(fits []int, living string) (alive int, err error) {
	if living == "" {
		return len(s.hosts), nil
	}
	all, err := hostfile.ParseList("nodes of the job", living)
	if err != nil {
		return 0, err
	}
	hosts, numbers := s.hosts, slices.Clone(fits)
	s.hosts = nil
	for _, lives := range []bool{true, false} {
		for i, h := range hosts {
			if slices.ContainsFunc(all, func(l hostfile.Entry) bool { return l.Host == h.Host }) == lives {
				fits[len(s.hosts)] = numbers[i]
				s.hosts = append(s.hosts, h)
			}
		}
		if lives {
			alive = len(s.hosts)
		}
	}
	return alive, nil
}

// room returns how many ranks fit on each of n nodes; asked reports that exactly these numbers were
// requested.
func room(c Command, n int, getenv func(string) string) (room []int, asked bool, err error) {
	if c.PerNode > 0 {
		for range n {
			room = append(room, c.PerNode)
		}
		return room, true, nil
	}
	name, per := "SLURM_TASKS_PER_NODE", 1
	if asked = c.Tasks == 0 && getenv("SLURM_NTASKS") != ""; !asked {
		name = "SLURM_JOB_CPUS_PER_NODE"
		if per = c.CPUs; per == 0 {
			per, _ = strconv.Atoi(getenv("SLURM_CPUS_PER_TASK")) // absent: one
		}
	}
	room, err = perNode(name, n, getenv)
	for i := range room {
		room[i] = max(room[i]/max(per, 1), 1)
	}
	return room, asked, err
}

// perNode reads a variable that has a number for each of n nodes.
func perNode(name string, n int, getenv func(string) string) ([]int, error) {
	all, err := counts(getenv(name))
	if err == nil && len(all) != n {
		err = fmt.Errorf("it is for %d nodes, and there are %d", len(all), n)
	}
	if err != nil {
		return nil, fmt.Errorf("%s=%s: %w", name, getenv(name), err)
	}
	return all, nil
}

// maxNodes keeps a wrong value from taking all memory.
const maxNodes = 1 << 16

// counts reads a number for each node, as Slurm writes them: 4(x2),3.
//
// Expected errors: one that quotes anything else.
func counts(text string) (all []int, err error) {
	for word := range strings.SplitSeq(text, ",") {
		number, times, repeated := strings.Cut(strings.TrimSuffix(word, ")"), "(x")
		n, err := strconv.Atoi(number)
		k := 1
		if repeated && err == nil {
			k, err = strconv.Atoi(times)
		}
		if err != nil || n < 1 || k < 1 || len(all)+k > maxNodes {
			return nil, fmt.Errorf("%q is no number for each node", word)
		}
		for range k {
			all = append(all, n)
		}
	}
	return all, nil
}
