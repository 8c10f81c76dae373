// Package layout decides which task of a step runs on which node, and what the step takes of the job's
// CPUs and memory. It follows Slurm's rules, and does no I/O.
package layout

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/internal/api/hostfile"
)

// Node is what a job has of a node.
type Node struct {
	Name     string
	CPUs     int
	MemoryMB int // 0 if memory is not accounted for
}

// Allocation is the nodes of a job, in Slurm's order.
type Allocation []Node

var repeatedCount = regexp.MustCompile(`^([1-9]\d{0,4})(?:\(x(\d{1,5})\))?$`)

// ReadAllocation reads the variables of a job.
//
// Expected errors: one that names a variable that is missing or malformed.
func ReadAllocation(getenv func(string) string) (Allocation, error) {
	names, err := hostfile.Expand("SLURM_JOB_NODELIST", cmp.Or(getenv("SLURM_JOB_NODELIST"), getenv("SLURM_NODELIST")))
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, errors.New("SLURM_JOB_NODELIST is not set: steps run only inside a Slurm job")
	}
	perNode, _ := strconv.Atoi(getenv("SLURM_MEM_PER_NODE")) // 0 if unset
	perCPU, _ := strconv.Atoi(getenv("SLURM_MEM_PER_CPU"))
	var all Allocation
	counts := getenv("SLURM_JOB_CPUS_PER_NODE")
	for part := range strings.SplitSeq(counts, ",") {
		m := repeatedCount.FindStringSubmatch(part)
		if m == nil {
			break
		}
		cpus, _ := strconv.Atoi(m[1]) // a few digits
		times, _ := strconv.Atoi(cmp.Or(m[2], "1"))
		for range min(times, len(names)-len(all)) {
			all = append(all, Node{Name: names[len(all)], CPUs: cpus, MemoryMB: cmp.Or(perNode, perCPU*cpus)})
		}
	}
	if len(all) < len(names) {
		return nil, fmt.Errorf("SLURM_JOB_CPUS_PER_NODE=%q does not give the CPUs of %s", counts, Hostlist(names))
	}
	return all, nil
}

// Has reports whether a node belongs to the job.
func (a Allocation) Has(name string) bool {
	return slices.ContainsFunc(a, func(n Node) bool { return n.Name == name })
}

// Counts writes a number for each node as Slurm does: "4(x2),1".
func Counts(counts []int) string {
	var parts []string
	for len(counts) > 0 {
		n := runLength(counts, func(a, b int) bool { return a == b })
		part := strconv.Itoa(counts[0])
		if n > 1 {
			part += fmt.Sprintf("(x%d)", n)
		}
		parts, counts = append(parts, part), counts[n:]
	}
	return strings.Join(parts, ",")
}

// Hostlist writes names as Slurm does, and keeps their order: "n[01-03,07],big".
func Hostlist(names []string) string {
	var parts []string
	for len(names) > 0 {
		n := runLength(names, func(a, b string) bool { return stem(a) == stem(b) && a != stem(a) && b != stem(b) })
		part := names[0]
		if n > 1 {
			part = stem(part) + "[" + numberRanges(names[:n]) + "]"
		}
		parts, names = append(parts, part), names[n:]
	}
	return strings.Join(parts, ",")
}

func stem(name string) string   { return strings.TrimRight(name, "0123456789") }
func digits(name string) string { return name[len(stem(name)):] }

func numberRanges(names []string) string {
	var parts []string
	for len(names) > 0 {
		n := runLength(names, func(a, b string) bool {
			number, err := strconv.Atoi(digits(a))
			return err == nil && fmt.Sprintf("%0*d", len(digits(a)), number+1) == digits(b)
		})
		part := digits(names[0])
		if n > 1 {
			part += "-" + digits(names[n-1])
		}
		parts, names = append(parts, part), names[n:]
	}
	return strings.Join(parts, ",")
}

// runLength counts the first items, of which each continues the one before it.
func runLength[T any](items []T, continues func(a, b T) bool) int {
	n := 1
	for n < len(items) && continues(items[n-1], items[n]) {
		n++
	}
	return n
}
