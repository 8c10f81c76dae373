// Package cpus knows the processors of this machine: which of them may be used,
// which belong to one core, cache, memory node or socket, and which ones the ranks of
// a node get (Seats). It reads what Linux reports in /sys/devices/system.
package cpus

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/job"
)

// System is the directory that Read wants on a real machine.
const System = "/sys/devices/system"

// cpu is a processor with the numbers of the parts that it belongs to. A part other
// than a socket has the number of its first processor.
type cpu struct {
	id, core, cache, memory, socket int
}

// Topology is how the usable processors of a machine belong together, in the order
// of sockets, then of cores.
type Topology []cpu

// Read returns the topology of the processors in usable.
//
// Expected errors: those of reading; a file that is not understood.
func Read(dir string, usable Set) (Topology, error) {
	memory, err := memoryNodes(dir)
	if err != nil {
		return nil, err
	}
	var t Topology
	for _, id := range usable {
		c := cpu{id: id}
		own := filepath.Join(dir, "cpu", "cpu"+strconv.Itoa(id))
		text, err := os.ReadFile(filepath.Join(own, "topology/physical_package_id"))
		if err != nil {
			return nil, fmt.Errorf("topology: %w", err)
		}
		if c.socket, err = strconv.Atoi(strings.TrimSpace(string(text))); err != nil {
			return nil, fmt.Errorf("topology: socket of processor %d: %w", id, err)
		}
		if c.core, err = first(filepath.Join(own, "topology/core_cpus_list")); err != nil {
			return nil, err
		}
		if c.cache, err = lastCache(own); errors.Is(err, fs.ErrNotExist) { // as in many virtual machines
			c.cache, err = -1-c.socket, nil
		}
		if err != nil {
			return nil, err
		}
		var known bool
		if c.memory, known = memory[id]; !known { // a kernel without CONFIG_NUMA
			c.memory = -1 - c.socket
		}
		t = append(t, c)
	}
	slices.SortFunc(t, func(a, b cpu) int {
		return cmp.Or(a.socket-b.socket, a.memory-b.memory, a.cache-b.cache, a.core-b.core, a.id-b.id)
	})
	return t, nil
}

// Sockets counts the sockets of this machine that have usable processors.
//
// Expected errors: as Usable and Read.
func Sockets() (int, error) {
	usable, err := Usable()
	if err != nil {
		return 0, err
	}
	t, err := Read(System, usable)
	return len(t.Parts(job.Socket)), err
}

// first returns the first processor of the list in a file.
func first(path string) (int, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, fmt.Errorf("topology: %w", err)
	}
	s, err := Parse(string(text))
	if err != nil || len(s) == 0 {
		return 0, fmt.Errorf("topology: %s: %q is no list of processors", path, text)
	}
	return s[0], nil
}

// lastCache returns the first processor of those that share the level 3 cache of
// the one in dir.
//
// Expected errors: fs.ErrNotExist when there is none.
func lastCache(dir string) (int, error) {
	levels, err := filepath.Glob(filepath.Join(dir, "cache/index*/level"))
	if err != nil {
		return 0, err
	}
	for _, l := range levels {
		if text, err := os.ReadFile(l); err == nil && strings.TrimSpace(string(text)) == "3" {
			return first(filepath.Join(filepath.Dir(l), "shared_cpu_list"))
		}
	}
	return 0, fs.ErrNotExist
}

// memoryNodes returns the first processor of the memory node of each processor.
func memoryNodes(dir string) (map[int]int, error) {
	nodes, err := filepath.Glob(filepath.Join(dir, "node/node*/cpulist"))
	if err != nil {
		return nil, err
	}
	of := map[int]int{}
	for _, n := range nodes {
		text, err := os.ReadFile(n)
		if err != nil {
			return nil, fmt.Errorf("topology: %w", err)
		}
		s, err := Parse(string(text))
		if err != nil {
			return nil, fmt.Errorf("topology: %s: %w", n, err)
		}
		for _, id := range s {
			of[id] = s[0]
		}
	}
	return of, nil
}

// number returns which part of that kind c belongs to.
func (c cpu) number(p job.Part) int {
	switch p {
	case job.HWThread:
		return c.id
	case job.Core:
		return c.core
	case job.L3Cache:
		return c.cache
	case job.NUMA:
		return c.memory
	case job.Socket:
		return c.socket
	}
	return 0 // the whole machine
}

// Parts cuts t into its parts of a kind; "" is the whole.
func (t Topology) Parts(p job.Part) []Topology {
	var out []Topology
	for i, c := range t {
		if i == 0 || c.number(p) != t[i-1].number(p) {
			out = append(out, nil)
		}
		out[len(out)-1] = append(out[len(out)-1], c)
	}
	return out
}

// Set returns the processors of t.
func (t Topology) Set() Set {
	s := make(Set, 0, len(t))
	for _, c := range t {
		s = append(s, c.id)
	}
	slices.Sort(s)
	return s
}
