package layout

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/batch/internal/step/site"
)

// Request is what a step needs, with srun's defaults filled in.
type Request struct {
	Nodes    Allocation // those that it may use
	Required []string   // those that it must use; with an arbitrary distribution, the node of each task

	Tasks                      int // 0: TasksPerNode, or one, on each node
	MinNodes, MaxNodes         int
	TasksPerNode, CPUsPerTask  int
	MemPerNodeMB, MemPerCPUMB  int
	Distribution               options.Distribution
	Exact, Overcommit, Overlap bool

	Warnings []string // in srun's words
}

// NewRequest reconciles the options with each other and with the allocation.
//
// Expected errors: one for users, if the step can never run. The request then still has its warnings.
func NewRequest(o *options.Options, all Allocation, config site.Config) (Request, error) {
	r := Request{
		Required: o.NodeList, Tasks: o.Tasks, MinNodes: o.MinNodes, MaxNodes: o.MaxNodes,
		TasksPerNode: o.TasksPerNode, CPUsPerTask: max(o.CPUsPerTask, 1),
		Distribution: o.Distribution, Exact: o.Exact, Overcommit: o.Overcommit, Overlap: o.Overlap,
	}
	if config.Has("SelectTypeParameters", "memory") {
		r.MemPerNodeMB, r.MemPerCPUMB = o.MemPerNodeMB, o.MemPerCPUMB
	}
	if config.Has("SelectTypeParameters", "pack_nodes") && !r.Distribution.NoPack && cmp.Or(r.Distribution.Nodes, options.Block) == options.Block {
		r.Distribution.Pack = true
	}
	r.Nodes = slices.DeleteFunc(slices.Clone(all[min(o.Relative, len(all)):]), func(n Node) bool { return slices.Contains(o.Exclude, n.Name) })
	if err := r.countNodes(o); err != nil {
		return r, err
	}
	r.countTasks(o, config)
	if r.Tasks == 0 && r.TasksPerNode == 0 && o.CPUsPerTask > 0 {
		filled := r.Nodes[:min(r.MaxNodes, len(r.Nodes))]
		if config.Before(23, 2) {
			filled = all
		}
		for _, n := range filled {
			r.Tasks += n.CPUs / r.CPUsPerTask
		}
		r.Tasks = max(r.Tasks, min(r.MaxNodes, len(r.Nodes)))
	}
	if r.Distribution.Nodes != options.Arbitrary && len(r.Required) > r.MaxNodes {
		if !config.Before(23, 2) && o.OnCommandLine("nodes") {
			// The list names candidates.
			r.Nodes = slices.DeleteFunc(r.Nodes, func(n Node) bool { return !slices.Contains(r.Required, n.Name) })
			r.Required = nil
		} else {
			r.Required = r.Required[:r.MaxNodes]
		}
	}
	for _, name := range r.Required {
		if !r.Nodes.Has(name) {
			return r, fmt.Errorf("node %s is excluded, or does not belong to this job", name)
		}
	}
	if r.MinNodes > len(r.Nodes) {
		return r, fmt.Errorf("the step asks for %d nodes, but only %d of this job are available to it", r.MinNodes, len(r.Nodes))
	}
	return r, r.checkSize()
}

func (r *Request) countNodes(o *options.Options) error {
	switch {
	case r.Distribution.Nodes == options.Arbitrary:
		r.Tasks = cmp.Or(r.Tasks, len(r.Required))
		r.limitNodes()
		if r.Tasks > len(r.Required) {
			return fmt.Errorf("the node list places %d tasks, but the step has %d", len(r.Required), r.Tasks)
		}
		r.Required = r.Required[:r.Tasks]
		r.MinNodes = len(distinct(r.Required))
		r.MaxNodes = r.MinNodes
		return nil
	case r.MinNodes == 0 && r.Required != nil:
		r.MinNodes = len(distinct(r.Required))
		r.MaxNodes = r.MinNodes
	case r.MinNodes == 0, r.Distribution.Pack && r.Tasks > 0 && !o.OnCommandLine("nodes"):
		r.MinNodes, r.MaxNodes = 1, len(r.Nodes)
	}
	r.Required = distinct(r.Required)
	return nil
}

func (r *Request) countTasks(o *options.Options, config site.Config) {
	old := config.Before(23, 2)
	listed := r.Distribution.Nodes == options.Arbitrary // the node list has given the number
	if !old && !listed && !o.OnCommandLine("ntasks") && o.OnCommandLine("nodes") && r.TasksPerNode > 0 {
		r.Tasks = 0
	}
	if r.Tasks == 0 {
		return
	}
	r.limitNodes()
	const mismatch = "can't honor --ntasks-per-node set to %d which doesn't match the requested tasks %d with the %s of requested nodes %d. Ignoring --ntasks-per-node."
	switch {
	case r.TasksPerNode == 0:
	case old && r.TasksPerNode != r.Tasks/r.MinNodes:
		if r.Tasks > r.TasksPerNode {
			r.warn(mismatch, r.TasksPerNode, r.Tasks, "number", r.MinNodes)
		}
		r.TasksPerNode = 0
	case r.Tasks > r.TasksPerNode*r.MaxNodes:
		if !old {
			r.warn(mismatch, r.TasksPerNode, r.Tasks, "maximum number", r.MaxNodes)
		}
		r.TasksPerNode = 0
	}
}

// limitNodes leaves no node without a task.
func (r *Request) limitNodes() {
	if r.Tasks < r.MinNodes {
		r.warn("can't run %d processes on %d nodes, setting nnodes to %d", r.Tasks, r.MinNodes, r.Tasks)
	}
	r.MinNodes, r.MaxNodes = min(r.MinNodes, r.Tasks), min(r.MaxNodes, r.Tasks)
}

func (r *Request) warn(format string, args ...any) {
	r.Warnings = append(r.Warnings, fmt.Sprintf(format, args...))
}

// checkSize refuses a step that would wait for ever.
func (r *Request) checkSize() error {
	if r.Place(nil) != nil {
		return nil
	}
	lacking, withoutMemory := "processors", *r
	if withoutMemory.MemPerNodeMB, withoutMemory.MemPerCPUMB = 0, 0; withoutMemory.Place(nil) != nil {
		lacking = "memory"
	}
	return fmt.Errorf("more %s requested than the job has: %d tasks with %d CPUs each do not fit on %d of its nodes",
		lacking, r.tasksOn(r.MinNodes), r.CPUsPerTask, min(r.MaxNodes, len(r.Nodes)))
}

// tasksOn returns the size of the step if it gets so many nodes.
func (r *Request) tasksOn(nodes int) int { return cmp.Or(r.Tasks, nodes*max(r.TasksPerNode, 1)) }

// SkipThreads accounts for a step that uses only one of every n hardware threads. Jobs that were
// allocated in cores, not in threads, have no room for that and need none.
func (r *Request) SkipThreads(n int) {
	wide := *r
	wide.CPUsPerTask, wide.MemPerCPUMB = r.CPUsPerTask*n, r.MemPerCPUMB/n
	if wide.Place(nil) != nil {
		*r = wide
	}
}

func distinct(names []string) (unique []string) {
	seen := map[string]bool{}
	for _, name := range names {
		if !seen[name] {
			seen[name], unique = true, append(unique, name)
		}
	}
	return unique
}
