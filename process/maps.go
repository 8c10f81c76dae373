package process

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/devices"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// isKept reports whether a flag of VmFlags is stored in Mapping.Advice.
func isKept(flag string) bool {
	on, _ := advice(flag)
	return on >= 0 || flag == "lo" || flag == "lf" || flag == "nr" || flag == "sl" || flag == "ac" || flag == "dp"
}

// CheckKnown refuses a process whose mappings have flags that only a newer release knows.
//
// Expected errors: image.ErrVersion.
func CheckKnown(want *image.Process) error {
	for i := range want.Maps {
		for _, flag := range want.Maps[i].Advice {
			if !isKept(flag) {
				return image.Unknown("flag %q of the mapping at %#x", flag, want.Maps[i].Start)
			}
		}
	}
	return nil
}

// Describe converts a mapping to its form in an image, or says why it cannot be restored. Shared
// memory gets its object later.
func Describe(m *procfs.Map) (v image.Mapping, why string) {
	v = image.Mapping{Start: m.Start, End: m.End, Prot: m.Prot, Shared: m.Shared, Offset: m.Offset}
	for _, f := range m.Flags {
		if f == "gd" {
			v.Grows = true
		}
		if isKept(f) && (f != "ac" || m.Prot&unix.PROT_WRITE == 0) { // writable memory is charged anyway
			v.Advice = append(v.Advice, f)
		}
	}
	file := &image.MappedFile{Path: m.Path, Dev: m.Dev, Ino: m.Ino}
	switch {
	case m.Path == "[vdso]":
		v.Kind = image.MapVDSO
	case m.Path == "[vvar]", m.Path == "[vvar_vclock]":
		v.Kind = image.MapVVAR
	case m.Path == "[vsyscall]":
		v.Kind = image.MapVsyscall
	case devices.Refusal(m.Path) != "":
		return v, devices.Refusal(m.Path)
	case m.HasFlag("ht"):
		return v, "pages of hugetlbfs are not supported"
	case m.HasFlag("io") || m.HasFlag("pf"):
		return v, "device memory is not supported"
	case m.HasFlag("um") || m.HasFlag("ui"):
		return v, "memory under userfaultfd is not supported"
	case m.Path == procfs.AIOPath:
		v.Kind = image.MapAIO
	case m.Shared && (strings.HasPrefix(m.Path, "[anon_shmem:") || m.Gone || IsSegment(m.Path)):
		v.Kind, v.File = image.MapObject, file
	case m.Shared:
		v.Kind, v.File = image.MapSharedFile, file
	case m.Path == "[heap]":
		v.Kind, v.Offset = image.MapHeap, 0
	case m.Path == "[stack]":
		v.Kind, v.Offset = image.MapStack, 0
	case m.Path == "" || strings.HasPrefix(m.Path, "[anon"):
		v.Kind, v.Offset = image.MapAnon, 0
	case strings.HasPrefix(m.Path, "["):
		return v, "this kind of mapping is not supported"
	case m.Gone: // as after the upgrade of a library
		v.Kind, v.Gone = image.MapAnon, file
	default:
		v.Kind, v.File = image.MapPrivate, file
	}
	return v, ""
}

// IsPrivate reports whether the pages of v are the process' own.
func IsPrivate(v *image.Mapping) bool {
	switch v.Kind {
	case image.MapAnon, image.MapPrivate, image.MapHeap, image.MapStack:
		return true
	}
	return false
}

// IsSegment reports whether a mapping is of System V shared memory; its inode
// number is the segment's id then.
func IsSegment(path string) bool { return strings.HasPrefix(path, "/SYSV") }

// isKernels reports whether the kernel itself placed v.
func isKernels(v *image.Mapping) bool {
	return v.Kind == image.MapVDSO || v.Kind == image.MapVVAR || v.Kind == image.MapVsyscall
}

// mapOp is what must be done with a range of addresses.
type mapOp string

const (
	opUnmap   mapOp = "munmap"
	opProtect mapOp = "mprotect"
	opAdvise  mapOp = "madvise"
	opMap     mapOp = "mmap"
	opSpan    mapOp = "mmap of a span"      // writable, and without advice
	opShape   mapOp = "mprotect or madvise" // of a part of a span
)

// mapStep is one change of the mappings.
type mapStep struct {
	kernel.Range
	op  mapOp
	to  *image.Mapping // except for opUnmap
	now []string       // VmFlags, for opAdvise
}

func (s *mapStep) maps() bool { return s.op == opMap || s.op == opSpan }

func (s *mapStep) String() string { return fmt.Sprintf("%s %x-%x", s.op, s.Start, s.End) }

// diffMaps returns the changes that turn the live mappings into the saved ones. It is pure. Both
// lists are in ascending order.
//
// Expected errors: one that names a mapping of the kernel's own that moved.
func diffMaps(saved []image.Mapping, live []procfs.Map) ([]mapStep, error) {
	var edges []uint64
	for _, v := range saved {
		edges = append(edges, v.Start, v.End)
	}
	for _, m := range live {
		edges = append(edges, m.Start, m.End)
	}
	slices.Sort(edges)
	edges = slices.Compact(edges)
	var steps []mapStep
	i, j := 0, 0
	for k := 0; k+1 < len(edges); k++ {
		r := kernel.Range{Start: edges[k], End: edges[k+1]}
		for i < len(saved) && saved[i].End <= r.Start {
			i++
		}
		for j < len(live) && live[j].End <= r.Start {
			j++
		}
		var s *image.Mapping
		var l *procfs.Map
		if i < len(saved) && saved[i].Start <= r.Start {
			s = &saved[i]
		}
		if j < len(live) && live[j].Start <= r.Start {
			l = &live[j]
		}
		list, err := diffRange(r, s, l)
		if err != nil {
			return nil, err
		}
		steps = append(steps, list...)
	}
	return joined(steps), nil
}

// Unmapped returns the mappings of want that Layout would have to make in process pid,
// as a whole or in part.
//
// Expected errors: those of reading /proc; a mapping of the kernel has moved.
func Unmapped(pid int, want *image.Process) (list []image.Mapping, err error) {
	live, err := procfs.Maps(pid)
	if err != nil {
		return nil, err
	}
	steps, err := diffMaps(want.Maps, live)
	for _, s := range steps {
		if s.op == opMap {
			list = append(list, *s.to)
		}
	}
	return list, err
}

// joined merges steps that do the same to adjacent ranges.
func joined(steps []mapStep) []mapStep {
	var out []mapStep
	for _, s := range steps {
		n := slices.IndexFunc(out[max(0, len(out)-2):], func(o mapStep) bool {
			return o.End == s.Start && o.op == s.op && o.to == s.to && slices.Equal(o.now, s.now)
		})
		if n >= 0 {
			out[max(0, len(out)-2)+n].End = s.End
			continue
		}
		out = append(out, s)
	}
	return out
}

// diffRange compares one range that no mapping begins or ends within.
func diffRange(r kernel.Range, s *image.Mapping, l *procfs.Map) ([]mapStep, error) {
	switch {
	case l != nil && l.Special() || s != nil && isKernels(s):
		if s == nil || l == nil || !l.Special() {
			return nil, fmt.Errorf("mapping %x-%x of the kernel moved", r.Start, r.End)
		}
		return nil, nil
	case s == nil && l == nil:
		return nil, nil
	case s == nil:
		return []mapStep{{Range: r, op: opUnmap}}, nil
	case l == nil || !sameMapping(s, l) || chargedOtherwise(s, l):
		return []mapStep{{Range: r, op: opMap, to: s}}, nil
	}
	var steps []mapStep
	if s.Prot != l.Prot {
		steps = append(steps, mapStep{Range: r, op: opProtect, to: s})
	}
	locked := lockOf(s.Advice) != lockOf(l.Flags)
	if len(l.Flags) > 0 && (locked || len(advise(s.Advice, l.Flags)) > 0) {
		steps = append(steps, mapStep{Range: r, op: opAdvise, to: s, now: l.Flags})
	}
	return steps, nil
}

// chargedOtherwise reports whether anonymous memory counts towards the commit limit in another way than s did, as
// when a reservation has been put to use. Only a new mapping takes that back.
func chargedOtherwise(s *image.Mapping, l *procfs.Map) bool {
	if s.Kind != image.MapAnon || s.Gone != nil || len(l.Flags) == 0 || l.HasFlag("sl") {
		return false
	}
	charged := (s.Prot&unix.PROT_WRITE != 0 || hasFlag(s, "ac")) && !hasFlag(s, "nr")
	return hasFlag(s, "nr") != l.HasFlag("nr") || charged != l.HasFlag("ac")
}

// lockOf returns the flag that says how memory is locked: "lf" if pages are locked on first use,
// "" if the memory is not locked. Source: mlock2(2), MLOCK_ONFAULT.
func lockOf(flags []string) string {
	switch {
	case slices.Contains(flags, "lf"):
		return "lf"
	case slices.Contains(flags, "lo"):
		return "lo"
	}
	return ""
}

// MappedName returns the name of a mapped file as /proc shows it, with the mark of a deleted one. Layout keeps
// a mapping whose file has that path.
func MappedName(l *procfs.Map) string {
	if l.Gone {
		return l.Path + " (deleted)"
	}
	return l.Path
}

// sameMapping reports whether l maps what s did, protection aside.
func sameMapping(s *image.Mapping, l *procfs.Map) bool {
	now, why := Describe(l)
	if why != "" || s.Shared != l.Shared {
		return false
	}
	if s.Kind == image.MapAIO {
		return now.Kind == image.MapAIO
	}
	if s.Gone != nil { // anonymous after a restart
		return l.Ino == 0 || now.Gone != nil && now.Gone.Ino == s.Gone.Ino && now.Gone.Path == s.Gone.Path && s.Offset-s.Start == l.Offset-l.Start
	}
	if s.File == nil || l.Ino == 0 && !IsSegment(l.Path) { // the first segment has number 0
		return s.File == nil && l.Ino == 0
	}
	if l.Gone && s.File.Path == MappedName(l) { // it is known to have lost its name
		return s.File.Ino == l.Ino && s.Offset-s.Start == l.Offset-l.Start
	}
	if s.Object != 0 && now.Gone != nil { // a private mapping of an object
		now.File = now.Gone
	}
	return now.File != nil && s.File.Ino == now.File.Ino && s.File.Path == now.File.Path &&
		s.Offset-s.Start == l.Offset-l.Start
}
