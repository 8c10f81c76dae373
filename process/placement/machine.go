// Package placement records on which NUMA nodes the pages and threads of processes are, and has a restore put them
// there again, in pages of the size that they had.
//
// Linux takes a new page from the node that the writing thread prefers, also if that thread is another process's.
// So a restore writes each run of pages with that preference ([Runs.Write]). Where a process gets other processors,
// its nodes follow them ([Translate]). A spare loads memory before it knows them; it goes by [Expect], and [Settle]
// moves what is then in the wrong place. All this affects only speed: what the kernel refuses is left as it is.
package placement

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"

	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// maxNode is the highest node that is recorded.
const maxNode = 255

// machine is the NUMA nodes of a host.
type machine struct {
	cpus   map[int]cpus.Set // by node
	memory cpus.Set         // the nodes that we may take pages from
}

// here returns this machine; without nodes if it does not show them.
var here = sync.OnceValue(func() machine {
	list := func(path ...string) cpus.Set {
		text, _ := os.ReadFile(filepath.Join(cpus.System, "node", filepath.Join(path...))) //nolint:errcheck // empty then
		set, _ := cpus.Parse(string(text))                                                 //nolint:errcheck // likewise
		return set
	}
	m := machine{cpus: map[int]cpus.Set{}, memory: list("has_memory")}
	for _, node := range list("online") {
		if node <= maxNode {
			m.cpus[node] = list("node"+strconv.Itoa(node), "cpulist")
		}
	}
	if allowed, err := cpus.Parse(statusField(procfs.Self, "Mems_allowed_list")); err == nil && len(allowed) > 0 {
		m.memory = allowed
	}
	m.memory = slices.DeleteFunc(m.memory, func(node int) bool { return node > maxNode })
	return m
})

func (h machine) hasSeveral() bool { return len(h.cpus) > 1 }

// nodesOf returns the nodes that have one of the processors, ascending.
func (h machine) nodesOf(set cpus.Set) (nodes []int) {
	for node, own := range h.cpus {
		if len(common(own, set)) > 0 {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// common returns the members of a that are in b, which ascends.
func common(a, b []int) []int {
	return slices.DeleteFunc(slices.Clone(a), func(n int) bool {
		_, found := slices.BinarySearch(b, n)
		return !found
	})
}

// members returns the numbers of the bits that are set.
func members(mask []uint64) cpus.Set { return cpus.Union([][]uint64{mask}) }
