package mpirun

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/kernel/limits"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/rankenv"
)

// inherited is what this process has from its shell, for the ranks. A login node limits
// the time and the address space of what runs there, which is not meant for jobs.
//
// Expected errors: those of limits.Own; the umask is right all the same.
func inherited(ctx context.Context) (*job.Inherited, error) {
	all, err := limits.Own(ctx)
	delete(all, "cpu")
	delete(all, "as")
	umask := syscall.Umask(0) // the umask cannot be read without setting it
	syscall.Umask(umask)
	return &job.Inherited{Umask: uint32(umask), Limits: all}, err
}

// strange warns, before the user relies on it, where the nodes differ from what a program started by hand
// would get.
func strange(nodes []control.Node, spec *job.Spec) []string {
	return append(lowLimits(nodes, spec), idleLinks(takenBy(nodes, spec), spec)...)
}

// idleLinks says that ranks of different nodes do not use a fast network, and what they
// have instead.
func idleLinks(taken []control.Node, spec *job.Spec) []string {
	have := slices.DeleteFunc(slices.Clone(taken), func(n control.Node) bool { return len(n.RDMA) == 0 })
	if spec.Fabric != "" || len(have) < 2 || !spreads(taken, spec) {
		return nil
	}
	text := fmt.Sprintf("ranks of different nodes talk by TCP, not by %s", have[0].RDMA[0])
	if tcp := have[0].TCP; tcp != (job.Speed{}) {
		text += fmt.Sprintf("; TCP had %v between the hosts when they were booted", tcp)
	}
	return []string{text + "; see " + job.Label{Batch: spec.BatchJob}.Either("--fabric", "--lam-fabric") + " " + rankenv.FabricFor(have[0].RDMA[0])}
}

// spreads reports whether a job needs more than one of its nodes.
func spreads(taken []control.Node, spec *job.Spec) bool {
	n := spec.Processes()
	return n > taken[0].Slots || spec.PPN > 0 && n > spec.PPN || spec.MapBy == job.MapByNode && n > 1
}

// lowLimits names the resource limits of mpirun's shell that the ranks cannot get.
func lowLimits(nodes []control.Node, spec *job.Spec) []string {
	if spec.Inherited == nil {
		return nil
	}
	where := map[string][]job.NodeID{}
	for _, n := range nodes {
		if low := limits.Above(spec.Inherited.Limits, n.Limits); n.State == "alive" && len(low) > 0 {
			what := strings.Join(low, ", ")
			where[what] = append(where[what], n.Node)
		}
	}
	var out []string
	for _, what := range slices.Sorted(maps.Keys(where)) {
		out = append(out, fmt.Sprintf("resource limits on %s are lower than in this shell: at most %s. Ranks cannot exceed the limits with which the cluster was booted", job.NodeList(where[what]), what))
	}
	return out
}
