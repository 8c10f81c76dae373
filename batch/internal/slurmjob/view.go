package slurmjob

import (
	"slices"
	"strconv"

	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/internal/api/hostfile"
)

// view is the allocation as a command inside the job sees it: without the spares, and the same in all runs.
// Its node names are those of pods.
type view struct {
	nodes []string
	tasks []int // by node
	cpus  []int
	whole bool // there are no spares
	moved int  // tasks that Slurm has allocated on the spares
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
	v.fill(countedTasks(len(all), getenv), cpusPerTask(getenv))
	return v, nil
}

// countedTasks returns the --ntasks of a job on so many nodes; 0 if its tasks follow from its nodes. Slurm sets
// SLURM_NTASKS for --ntasks-per-node, too.
func countedTasks(nodes int, getenv func(string) string) int {
	tasks, _ := strconv.Atoi(getenv("SLURM_NTASKS")) // 0 if unset
	perNode, _ := strconv.Atoi(getenv("SLURM_NTASKS_PER_NODE"))
	if tasks == nodes*perNode && getenv(slurm.CountedVariable) == "" {
		return 0
	}
	return tasks
}

func cpusPerTask(getenv func(string) string) int {
	n, _ := strconv.Atoi(getenv("SLURM_CPUS_PER_TASK")) // 0 if unset
	return max(n, 1)
}

// fill adds the tasks of the spares, up to total, each where the CPUs are least loaded. A node that lacks CPUs
// for them shows more than it has, so that the job's steps fit.
func (v *view) fill(total, cpusEach int) {
	if v.whole {
		return
	}
	has := slices.Clone(v.cpus)
	v.moved = max(total-v.totalTasks(), 0)
	for range v.moved {
		best := 0
		for i := range v.tasks {
			if (v.tasks[i]+1)*has[best] < (v.tasks[best]+1)*has[i] {
				best = i
			}
		}
		v.tasks[best]++
		v.cpus[best] = max(has[best], v.tasks[best]*cpusEach)
	}
}

func (v view) totalTasks() (sum int) {
	for _, n := range v.tasks {
		sum += n
	}
	return sum
}

// variables returns system.View.Variables.
func (v view) variables() map[string]string {
	if v.whole {
		return nil
	}
	list, nodes, tasks := layout.Hostlist(v.nodes), strconv.Itoa(len(v.nodes)), strconv.Itoa(v.totalTasks())
	values := map[string]string{
		"SLURM_JOB_NODELIST": list, "SLURM_NODELIST": list,
		"SLURM_JOB_NUM_NODES": nodes, "SLURM_NNODES": nodes,
		"SLURM_NTASKS": tasks, "SLURM_NPROCS": tasks,
		"SLURM_TASKS_PER_NODE": layout.Counts(v.tasks), "SLURM_JOB_CPUS_PER_NODE": layout.Counts(v.cpus),
	}
	if v.moved > 0 {
		values["SLURM_NTASKS_PER_NODE"] = strconv.Itoa(slices.Max(v.tasks))
	}
	return values
}

// environ returns env with the view's values in those variables that Slurm has set.
func (v view) environ(env []string) []string {
	env, _ = system.View{Variables: v.variables()}.Apply(env, "") // it has no files
	return env
}
