package cpus

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/usertext"
)

// Set is a set of processors by their numbers in Linux, ascending. Its text form is
// that of cpuset(7), such as "0-3,8".
type Set []int

// maxCPU bounds the numbers in a text: that of unix.CPUSet.
const maxCPU = 1024

// Parse reads the text form of a set.
//
// Expected errors: one that quotes the part that is not understood.
func Parse(list string) (Set, error) {
	var s Set
	list = strings.TrimSpace(list)
	if list == "" {
		return s, nil
	}
	for part := range strings.SplitSeq(list, ",") {
		first, last, several := strings.Cut(part, "-")
		from, err := strconv.Atoi(first)
		to := from
		if several && err == nil {
			to, err = strconv.Atoi(last)
		}
		if err != nil || from < 0 || to < from || to >= maxCPU {
			return nil, fmt.Errorf("processors %q: %q is no range", list, part)
		}
		for ; from <= to; from++ {
			s = append(s, from)
		}
	}
	slices.Sort(s)
	return slices.Compact(s), nil
}

// String returns the text form.
func (s Set) String() string { return usertext.Ranges(s, ",") }

// MarshalText implements encoding.TextMarshaler.
func (s Set) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Set) UnmarshalText(b []byte) (err error) {
	*s, err = Parse(string(b))
	return err
}

// Usable returns the processors that the calling thread may run on: what its control
// group and whoever started it allow.
//
// Expected errors: those of sched_getaffinity(2).
func Usable() (Set, error) { return Of(0) }

// Union returns the processors that are in any of the affinity masks.
func Union(masks [][]uint64) Set {
	var s Set
	for cpu := range maxCPU {
		if slices.ContainsFunc(masks, func(m []uint64) bool { return cpu/64 < len(m) && m[cpu/64]>>(cpu%64)&1 != 0 }) {
			s = append(s, cpu)
		}
	}
	return s
}

// Of is Usable for thread tid.
func Of(tid int) (Set, error) {
	var mask unix.CPUSet
	if err := unix.SchedGetaffinity(tid, &mask); err != nil {
		return nil, fmt.Errorf("usable processors: %w", err)
	}
	var s Set
	for i := range maxCPU {
		if mask.IsSet(i) {
			s = append(s, i)
		}
	}
	return s, nil
}

// Moved translates the affinity mask of a thread whose process has moved from the processors in
// from to those in to. A thread that could use all of from can use all of to; a thread that bound
// itself to a subset gets the processors at the same positions, if to has enough.
func Moved(affinity []uint64, from, to Set) []uint64 {
	out := make([]uint64, len(affinity))
	set := func(cpu int) {
		for len(out) <= cpu/64 {
			out = append(out, 0)
		}
		out[cpu/64] |= 1 << (cpu % 64)
	}
	had := 0
	for i, cpu := range from {
		if cpu/64 < len(affinity) && affinity[cpu/64]&(1<<(cpu%64)) != 0 {
			had++
			if i < len(to) {
				set(to[i])
			}
		}
	}
	if had == len(from) || had == 0 || len(to) < len(from) {
		clear(out)
		for _, cpu := range to {
			set(cpu)
		}
	}
	return out
}
