package pause

import (
	"hash/maphash"
	"sort"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
)

// mremap(2) moves whole page tables without setting soft-dirty bits (move_normal_pmd in mm/mremap.c), so
// clean pages may have come from another address. This file finds the mappings in which that is possible.

const (
	tableSpan    = 2 << 20        // the memory that one page table maps
	sampleOffset = 301 * pageSize // in that span; odd, so that writes with a regular stride tend to miss it
)

// sampledMap is a private mapping at one scan.
type sampledMap struct {
	kernel.Range
	clean   bool              // some of its pages are
	samples map[uint64]sample // by address: one page of each page table, if it is present
}

type sample struct {
	hash  uint64
	clean bool
}

// sampleMaps samples the private mappings that have present pages.
func sampleMaps(f *proc.Frozen, seed maphash.Seed, maps []proc.Map, present, clean []kernel.Range) ([]sampledMap, error) {
	var out []sampledMap
	page := make([]byte, pageSize)
	for i := range maps {
		r := maps[i].Range
		if !anyWithin(present, r) {
			continue
		}
		m := sampledMap{Range: r, clean: anyWithin(clean, r), samples: map[uint64]sample{}}
		for table := firstTable(r); table+tableSpan <= r.End; table += tableSpan {
			at := kernel.Range{Start: table + sampleOffset, End: table + sampleOffset + pageSize}
			if !anyWithin(present, at) {
				continue
			}
			if err := f.ReadForce(at.Start, page); err != nil {
				return nil, err
			}
			m.samples[at.Start] = sample{maphash.Bytes(seed, page), anyWithin(clean, at)}
		}
		out = append(out, m)
	}
	return out, nil
}

func firstTable(r kernel.Range) uint64 { return (r.Start + tableSpan - 1) &^ (tableSpan - 1) }

func spansTable(r kernel.Range) bool { return firstTable(r)+tableSpan <= r.End }

// anyWithin reports whether r overlaps one of the ascending ranges.
func anyWithin(list []kernel.Range, r kernel.Range) bool {
	i := sort.Search(len(list), func(i int) bool { return list[i].End > r.Start })
	return i < len(list) && list[i].Start < r.End
}

// maybeMoved returns the mappings of now whose clean pages may have been elsewhere before. It is pure.
//
// A mapping has stayed if it has its old bounds and samples, and none of the mappings that may have
// left their place could have given it those samples.
func maybeMoved(before, now []sampledMap) (moved []kernel.Range) {
	old := map[kernel.Range]sampledMap{}
	for _, m := range before {
		old[m.Range] = m
	}
	stayed := map[kernel.Range]sampledMap{}
	for _, m := range now {
		if was, ok := old[m.Range]; ok && m.clean && m.agreesWith(was) {
			stayed[m.Range] = m
		}
	}
	for n := -1; n != len(stayed); {
		n = len(stayed)
		sources := samplesOfOthers(before, stayed)
		for r, m := range stayed {
			if spansTable(r) && !m.hasSampleBesides(sources) {
				delete(stayed, r)
			}
		}
	}
	for _, m := range now {
		if _, ok := stayed[m.Range]; !ok && m.clean {
			moved = append(moved, m.Range)
		}
	}
	return moved
}

// samplesOfOthers returns the hashes in the mappings that have not stayed.
func samplesOfOthers(before []sampledMap, stayed map[kernel.Range]sampledMap) map[uint64]bool {
	hashes := map[uint64]bool{}
	for _, m := range before {
		if _, ok := stayed[m.Range]; ok {
			continue
		}
		for _, s := range m.samples {
			hashes[s.hash] = true
		}
	}
	return hashes
}

// agreesWith reports whether the clean samples of m are those of was.
func (m sampledMap) agreesWith(was sampledMap) bool {
	for at, s := range m.samples {
		if s.clean && s.hash != was.samples[at].hash {
			return false
		}
	}
	return true
}

// hasSampleBesides reports whether a clean sample of m is not among the hashes.
func (m sampledMap) hasSampleBesides(hashes map[uint64]bool) bool {
	for _, s := range m.samples {
		if s.clean && !hashes[s.hash] {
			return true
		}
	}
	return false
}
