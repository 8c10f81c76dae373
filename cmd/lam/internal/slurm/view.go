package slurm

import (
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/cmd/lam/internal/step/layout"
	"github.com/lampause/lampause/internal/hostfile"
)

// view is the allocation as a command inside the job sees it: without the spares, and the same in all runs.
// Its node names are those of pods.
type view struct {
	nodes []string
	tasks []int // by node
	cpus  []int
	whole bool // there are no spares
}

// viewOf returns the view of the allocation's first n nodes.
//
// Expected errors: one that names a malformed variable.
func viewOf(n int, getenv func(string) string) (view, error) {
	all, err := hostfile.ParseList("SLURM_JOB_NODELIST", getenv("SLURM_JOB_NODELIST"))
	if err != nil {
		return view{}, err
	}
	tasks, err := perNode("SLURM_TASKS_PER_NODE", len(all), getenv)
	if err != nil {
		return view{}, err
	}
	cpus, err := perNode("SLURM_JOB_CPUS_PER_NODE", len(all), getenv)
	if err != nil {
		return view{}, err
	}
	v := view{tasks: tasks[:n], cpus: cpus[:n], whole: n == len(all)}
	for _, h := range all[:n] {
		v.nodes = append(v.nodes, h.Host)
	}
	return v, nil
}

func (v view) totalTasks() (sum int) {
	for _, n := range v.tasks {
		sum += n
	}
	return sum
}

// environ returns env with the view's values in those variables that Slurm has set.
func (v view) environ(env []string) []string {
	if v.whole {
		return env
	}
	list, nodes, tasks := layout.Hostlist(v.nodes), strconv.Itoa(len(v.nodes)), strconv.Itoa(v.totalTasks())
	values := map[string]string{
		"SLURM_JOB_NODELIST": list, "SLURM_NODELIST": list,
		"SLURM_JOB_NUM_NODES": nodes, "SLURM_NNODES": nodes,
		"SLURM_NTASKS": tasks, "SLURM_NPROCS": tasks,
		"SLURM_TASKS_PER_NODE": layout.Counts(v.tasks), "SLURM_JOB_CPUS_PER_NODE": layout.Counts(v.cpus),
	}
	env = slices.Clone(env)
	for i, entry := range env {
		if name, _, _ := strings.Cut(entry, "="); values[name] != "" {
			env[i] = name + "=" + values[name]
		}
	}
	return env
}
