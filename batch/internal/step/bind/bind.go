// Package bind chooses the CPUs of a step's tasks on one node, as Slurm's task/affinity plugin does.
package bind

import (
	"cmp"
	"fmt"
	"math/big"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/batch/internal/step/site"
	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/job"
)

// Policy says how tasks are bound.
type Policy struct {
	options.Binding
	Fallback       string // the kind when none is given, and the tasks do not fill their CPUs evenly
	Sockets        string // the method by which tasks are distributed over sockets
	CPUsPerTask    int
	ThreadsPerCore int // 0: all
	OwnCores       bool
}

// NewPolicy combines the options with the site's defaults. It returns nil if tasks are not bound.
func NewPolicy(o *options.Options, config site.Config) *Policy {
	p := &Policy{
		Binding: o.Binding, Sockets: o.Distribution.Sockets, CPUsPerTask: max(o.CPUsPerTask, 1),
		ThreadsPerCore: o.ThreadsPerCore, OwnCores: o.TasksPerCore == 1,
	}
	switch {
	case o.Hint == "compute_bound" || o.Hint == "memory_bound" || p.OwnCores:
		p.Kind = cmp.Or(p.Kind, "cores")
	case o.Hint != "" || o.ThreadsPerCore > 0:
		p.Kind = cmp.Or(p.Kind, "threads")
	}
	if !config.Has("TaskPlugin", "affinity") && (len(config) > 0 || p.Kind == "") {
		return nil
	}
	for word := range strings.SplitSeq(strings.ToLower(config["TaskPluginParam"]), ",") {
		if kind, ok := strings.CutPrefix(word, "autobind="); ok {
			p.Fallback = kind
		} else if slices.Contains([]string{"none", "threads", "cores", "sockets"}, word) {
			p.Kind = cmp.Or(p.Kind, word)
		}
		p.Verbose = p.Verbose || word == "verbose"
	}
	if config.Has("SelectTypeParameters", "default_dist_block") || o.Distribution.Nodes == options.Plane {
		p.Sockets = cmp.Or(p.Sockets, options.Block)
	}
	p.OwnCores = p.OwnCores || config.Has("SelectTypeParameters", "one_task_per_core") && o.TasksPerCore == 0
	return p
}

// Sets returns the CPUs of each task of a share. node is what the job has now, which may be more or less
// than its first allocation.
func (p *Policy) Sets(node cpus.Topology, share layout.Share) []cpus.Set {
	own, tasks := p.ownCPUs(node, share), len(share.Ranks)
	kind := cmp.Or(p.Kind, p.automatic(own, tasks))
	domains := own.Parts(job.NUMA)
	unit, generated := map[string]job.Part{"threads": job.HWThread, "cores": job.Core, "sockets": job.Socket, "ldoms": job.NUMA}[kind]
	if generated && tasks <= len(own) {
		return p.distribute(own, tasks, unit)
	}
	sets := make([]cpus.Set, tasks)
	for i := range sets {
		switch kind {
		case "rank":
			sets[i] = cpus.Set{own.Set()[i%len(own)]}
		case "rank_ldom":
			sets[i] = domains[i%len(domains)].Set()
		case "map_cpu", "mask_cpu":
			sets[i] = p.listed(own.Set(), i)
		case "map_ldom", "mask_ldom":
			for _, id := range p.List[i%len(p.List)] {
				sets[i] = union(sets[i], domains[id%len(domains)].Set())
			}
		default:
			sets[i] = own.Set()
		}
	}
	return sets
}

// ownCPUs scales the share's positions to the CPUs that the node has, and drops unwanted threads.
func (p *Policy) ownCPUs(node cpus.Topology, share layout.Share) (own cpus.Topology) {
	var all cpus.Topology
	for _, at := range share.CPUs {
		from, to := at*len(node)/share.Node.CPUs, (at+1)*len(node)/share.Node.CPUs
		all = append(all, node[from:max(to, from+1)]...)
	}
	for _, core := range slices.Compact(all).Parts(job.Core) {
		own = append(own, core[:min(len(core), cmp.Or(p.ThreadsPerCore, len(core)))]...)
	}
	return own
}

// automatic binds to the unit of which the step has just as many as it uses.
func (p *Policy) automatic(own cpus.Topology, tasks int) string {
	switch tasks * p.CPUsPerTask {
	case len(own.Parts(job.Socket)):
		return "sockets"
	case len(own.Parts(job.Core)):
		return "cores"
	case len(own):
		return "threads"
	}
	return p.Fallback
}

// listed returns a task's item of a map or of masks. If the list names CPUs that the step does not have, as
// after a restart, its numbers count as positions among those that it has.
func (p *Policy) listed(own cpus.Set, task int) (set cpus.Set) {
	literal := len(union(own, slices.Concat(p.List...))) == len(own)
	for _, id := range p.List[task%len(p.List)] {
		if !literal {
			id = own[id%len(own)]
		}
		set = union(set, cpus.Set{id})
	}
	return set
}

// distribute gives each task its threads, and widens them to whole units.
func (p *Policy) distribute(own cpus.Topology, tasks int, unit job.Part) []cpus.Set {
	cores := own.Parts(job.Core)
	coresPerTask := (p.CPUsPerTask + len(cores[0]) - 1) / len(cores[0])
	grain, each := job.HWThread, p.CPUsPerTask
	if (unit == job.Core || p.OwnCores) && tasks*coresPerTask <= len(cores) {
		grain, each = job.Core, coresPerTask
	}
	order, units := p.order(own, grain, each), own.Parts(unit)
	sets := make([]cpus.Set, tasks)
	for i := range tasks * each {
		first := order[i%len(order)][0]
		around := slices.IndexFunc(units, func(u cpus.Topology) bool { return slices.Contains(u, first) })
		sets[i/each] = union(sets[i/each], units[around].Set())
	}
	return sets
}

// order lists threads or cores in the order in which tasks take them, each so many.
func (p *Policy) order(own cpus.Topology, grain job.Part, each int) (order []cpus.Topology) {
	switch p.Sockets {
	case options.Block:
		return own.Parts(grain)
	case options.FullCyclic:
		each = 1
	}
	var rest []cpus.Topology // too few on their socket for a task
	for from := 0; from < len(own); from += each {
		for _, socket := range own.Parts(job.Socket) {
			if parts := socket.Parts(grain); from+each <= len(parts) {
				order = append(order, parts[from:from+each]...)
			} else if from < len(parts) {
				rest = append(rest, parts[from:]...)
			}
		}
	}
	return append(order, rest...)
}

func union(a, b cpus.Set) cpus.Set {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// Mask returns a set as a bit mask.
func Mask(set cpus.Set) *big.Int {
	mask := new(big.Int)
	for _, id := range set {
		mask.SetBit(mask, id, 1)
	}
	return mask
}

// Variables returns SLURM_CPU_BIND and its parts for the tasks that have these sets.
func (p *Policy) Variables(sets []cpus.Set) map[string]string {
	verbosity, kind, list := "quiet", p.Kind, p.Text
	if p.Verbose {
		verbosity = "verbose"
	}
	if list != "" {
		kind += ":"
	} else if kind != "none" && !strings.HasPrefix(kind, "rank") {
		var masks []string
		for _, set := range sets {
			masks = append(masks, fmt.Sprintf("0x%X", Mask(set)))
		}
		if p.Kind == "" {
			masks = slices.Compact(masks)
		}
		kind, list = "mask_cpu:", strings.Join(masks, ",")
	}
	return map[string]string{
		"SLURM_CPU_BIND": verbosity + "," + kind + list, "SLURM_CPU_BIND_VERBOSE": verbosity,
		"SLURM_CPU_BIND_TYPE": kind, "SLURM_CPU_BIND_LIST": list,
	}
}

// Label names the kind of binding in the report of --cpu-bind=verbose.
func (p *Policy) Label() string {
	labels := map[string]string{"none": "NONE", "rank": "RANK", "map_cpu": "MAP ", "rank_ldom": "LDRANK", "map_ldom": "LDMAP ", "mask_ldom": "LDMASK"}
	return cmp.Or(labels[p.Kind], "MASK")
}
