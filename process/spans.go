package process

import (
	"bytes"
	"cmp"
	"slices"
	"sort"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// mremap(2) resizes only what the kernel holds as one mapping. So what was one has to come back as one, and parts
// that only differ in protection or advice have to merge once they agree. The kernel merges neighbours that have
//   - the same flags, including "ac" (charged to the commit limit) and "uw" (registered with a userfaultfd);
//   - the same open file description and consecutive offsets, which anonymous memory keeps when it is moved;
//   - the same anon_vma, or none yet. A mapping gets one at its first write, and its parts inherit it.
//
// Source: is_mergeable_vma and is_mergeable_anon_vma in mm/vma.c of Linux.

// maxGap is the largest hole or reservation within a span. It is charged to the commit limit for a moment.
const maxGap = 256 << 20

// CallsMremap reports whether the program of a process imports mremap. Such a program may build what it resizes
// from several calls of mmap(2). The C library and other libraries only resize what one call has made.
func CallsMremap(pid int) bool {
	return bytes.Contains(procfs.DynamicNames(pid), []byte("\x00mremap\x00"))
}

func rangeOf(m *image.Mapping) kernel.Range { return kernel.Range{Start: m.Start, End: m.End} }

func hasFlag(m *image.Mapping, flag string) bool { return slices.Contains(m.Advice, flag) }

// replaceable reports whether m can be mapped anew in a live process.
func replaceable(m *image.Mapping) bool {
	return !isKernels(m) && m.Kind != image.MapAIO && !hasFlag(m, "sl")
}

// inUse reports whether m is private memory that may have pages of its own, unlike code or a reservation. With
// MAP_NORESERVE only the size tells them apart.
func inUse(m *image.Mapping) bool {
	written := m.Prot&unix.PROT_WRITE != 0 || hasFlag(m, "ac") || hasFlag(m, "nr") && (m.Prot != unix.PROT_NONE || m.End-m.Start <= maxGap)
	return IsPrivate(m) && !m.Grows && written
}

// continues reports whether one call of mmap(2) could have made both a and b.
func continues(a, b *image.Mapping) bool {
	ofA, backed := sourceOf(a)
	ofB, _ := sourceOf(b)
	return ofA == ofB && a.Shared == b.Shared && hasFlag(a, "nr") == hasFlag(b, "nr") && (!backed || a.Offset-a.Start == b.Offset-b.Start)
}

// span is a range of mappings that are made as one, and then split.
type span struct {
	kernel.Range
	first *image.Mapping
	split bool // it has several mappings, or one that is not writable
}

// spansOf groups the steps that map memory in use. No span reaches into the ascending ranges of fixed.
func spansOf(steps []mapStep, fixed []kernel.Range) (list []span) {
	for _, s := range steps {
		if s.op != opMap || !inUse(s.to) {
			continue
		}
		if k := len(list) - 1; k >= 0 && continues(list[k].first, s.to) && s.Start-list[k].End <= maxGap && !overlaps(fixed, list[k].End, s.Start) {
			list[k].End, list[k].split = s.End, true
		} else {
			list = append(list, span{s.Range, s.to, s.to.Prot&unix.PROT_WRITE == 0})
		}
	}
	return list
}

// overlaps reports whether one of the ascending ranges has addresses from start up to end.
func overlaps(list []kernel.Range, start, end uint64) bool {
	i := sort.Search(len(list), func(i int) bool { return list[i].End > start })
	return start < end && i < len(list) && list[i].Start < end
}

// anonymousSpans returns the spans of the anonymous memory of want.
func anonymousSpans(want *image.Process) []span {
	var fixed []kernel.Range
	other := func(m *image.Mapping) bool {
		return m.Kind != image.MapAnon && m.Kind != image.MapHeap || m.Grows || !replaceable(m)
	}
	for i := range want.Maps {
		if m := &want.Maps[i]; other(m) {
			fixed = append(fixed, rangeOf(m))
		}
	}
	return spansOf(mapAll(want, other), fixed)
}

// withSpans returns ascending steps, with those for mappings that must stay mergeable replaced by the spans that
// they are cut from.
func withSpans(steps []mapStep, want *image.Process) (out []mapStep) {
	var mapped, joint []kernel.Range
	for _, s := range steps {
		if s.op == opMap {
			mapped = append(mapped, s.Range)
		}
	}
	for _, s := range spansOf(steps, kernel.Subtract(ranges(want), mapped)) {
		if s.split {
			out, joint = append(out, mapStep{Range: s.Range, op: opSpan, to: s.first}), append(joint, s.Range)
		}
	}
	for _, s := range steps {
		if s.op == opMap && inUse(s.to) && overlaps(joint, s.Start, s.End) {
			s.op = opShape
		}
		out = append(out, s)
	}
	for _, hole := range kernel.Subtract(joint, ranges(want)) {
		out = append(out, mapStep{Range: hole, op: opUnmap})
	}
	return out
}

// relatives returns the ranges that only merge again if they are mapped together: a file or segment with all its
// parts, and neighbours that were split from each other.
func relatives(maps []image.Mapping) (list []kernel.Range) {
	for i := range maps {
		m := &maps[i]
		_, backed := sourceOf(m)
		if i == 0 || !wereSplit(&maps[i-1], m) {
			if backed {
				list = append(list, rangeOf(m))
			}
		} else if k := len(list) - 1; k >= 0 && list[k].End == m.Start {
			list[k].End = m.End
		} else {
			list = append(list, kernel.Range{Start: maps[i-1].Start, End: m.End})
		}
	}
	return list
}

// wereSplit reports whether a and b look like parts of one mapping. Advice on huge pages and the protections of
// MAP_NORESERVE memory do not count: they would tie together all arrays of NumPy, and all arenas of malloc.
func wereSplit(a, b *image.Mapping) bool {
	if a.End != b.Start || !replaceable(a) || !replaceable(b) || !continues(a, b) {
		return false
	}
	_, backed := sourceOf(a)
	advised := slices.ContainsFunc(advise(a.Advice, b.Advice), func(n int) bool { return n != unix.MADV_HUGEPAGE && n != unix.MADV_NOHUGEPAGE })
	return backed || inUse(a) && inUse(b) && (advised || a.Prot != b.Prot && !hasFlag(a, "nr"))
}

// widen makes the steps map all of those ascending groups anew of which they map a part.
func widen(steps []mapStep, maps []image.Mapping, groups []kernel.Range) []mapStep {
	var mapped []kernel.Range
	for _, s := range steps {
		if s.op == opMap {
			mapped = append(mapped, s.Range)
		}
	}
	whole := slices.DeleteFunc(slices.Clone(groups), func(g kernel.Range) bool { return !overlaps(mapped, g.Start, g.End) })
	steps = slices.DeleteFunc(steps, func(s mapStep) bool { return s.op != opUnmap && overlaps(whole, s.Start, s.End) })
	for i := range maps {
		if m := &maps[i]; overlaps(whole, m.Start, m.End) {
			steps = append(steps, mapStep{Range: rangeOf(m), op: opMap, to: m})
		}
	}
	slices.SortStableFunc(steps, func(a, b mapStep) int { return cmp.Compare(a.Start, b.Start) })
	return steps
}

// inPieces returns the steps that replace the mappings of want which the process has in several pieces.
func inPieces(want *image.Process, live []procfs.Map) []mapStep {
	return mapAll(want, func(m *image.Mapping) bool {
		i := sort.Search(len(live), func(i int) bool { return live[i].End > m.Start })
		return !replaceable(m) || i == len(live) || live[i].End >= m.End
	})
}
