package placement

import "github.com/lampause/lampause/internal/kernel"

// Asking for every page would take as long as a fork. So each block of 2 MB is asked for a few pages, and only
// where those differ for one page in each cell, and for its first pages, which show an interleaving.
const (
	glance    = 4
	cellPages = 16
	maxCycle  = 16
)

// block is the pages that are there of what could be one huge page.
type block struct {
	ranges []kernel.Range
	pages  int
}

// blocksOf groups ascending ranges.
func blocksOf(present []kernel.Range) (list []block) {
	for _, r := range present {
		for r.Start < r.End {
			part := kernel.Range{Start: r.Start, End: min(r.End, r.Start&^(hugeSize-1)+hugeSize)}
			if k := len(list) - 1; k < 0 || !list[k].whole().Contains(part.Start) {
				list = append(list, block{})
			}
			b := &list[len(list)-1]
			b.ranges, b.pages, r.Start = append(b.ranges, part), b.pages+pagesOf(part), part.End
		}
	}
	return list
}

func pagesOf(r kernel.Range) int { return int((r.Len() + pageSize - 1) / pageSize) }

// whole returns the addresses of b, with the pages that it lacks.
func (b *block) whole() kernel.Range {
	start := b.ranges[0].Start &^ (hugeSize - 1)
	return kernel.Range{Start: start, End: start + hugeSize}
}

// page returns the address of the page that has n others before it, or of the last.
func (b *block) page(n int) uint64 {
	n = min(n, b.pages-1)
	i := 0
	for ; n >= pagesOf(b.ranges[i]); i++ {
		n -= pagesOf(b.ranges[i])
	}
	return b.ranges[i].Start + uint64(n)*pageSize
}

// sample finds the nodes of the ascending ranges. ask is like kernel.PageNodes.
func sample(present []kernel.Range, ask func(addrs []uint64) []int32) (runs Runs) {
	blocks := blocksOf(present)
	addrs := make([]uint64, 0, glance*len(blocks))
	for _, b := range blocks { // at distances that no usual stride divides
		addrs = append(addrs, b.page(0), b.page(b.pages*157/512), b.page(b.pages*358/512), b.page(b.pages-1))
	}
	nodes := ask(addrs)
	for i, b := range blocks {
		node, mixed := int32(-1), false
		for _, n := range nodes[glance*i:][:glance] {
			if isNode(n) {
				node, mixed = n, mixed || node >= 0 && node != n
			}
		}
		if mixed {
			runs = b.examine(runs, ask)
		} else if node >= 0 {
			runs = runs.with(b.page(0), string([]byte{byte(node)}))
		}
	}
	return runs
}

func isNode(n int32) bool { return n >= 0 && n <= maxNode }

// examine appends the runs of a block that is on several nodes.
func (b *block) examine(runs Runs, ask func(addrs []uint64) []int32) Runs {
	var addrs []uint64
	cells := (b.pages + cellPages - 1) / cellPages
	for i := range cells {
		addrs = append(addrs, b.page(i*cellPages+cellPages/2-2+i%5))
	}
	for i := range min(b.pages, 2*maxCycle) {
		addrs = append(addrs, b.page(i))
	}
	nodes := ask(addrs)
	for length := 2; length <= min(maxCycle, b.pages/2); length++ {
		if cycle := cycleOf(addrs, nodes, length); cycle != "" {
			return runs.with(b.page(0), cycle)
		}
	}
	for i, node := range nodes[:cells] {
		if isNode(node) {
			runs = runs.with(b.page(i*cellPages), string([]byte{byte(node)}))
		}
	}
	return runs
}

// cycleOf returns the cycle of that length which explains all answers; "" if there is none.
func cycleOf(addrs []uint64, nodes []int32, length int) string {
	cycle, known, found := make([]byte, length), make([]bool, length), 0
	for i, node := range nodes {
		switch at := addrs[i] / pageSize % uint64(length); {
		case !isNode(node):
		case !known[at]:
			cycle[at], known[at], found = byte(node), true, found+1
		case cycle[at] != byte(node):
			return ""
		}
	}
	if found < length {
		return ""
	}
	return string(cycle)
}

// misplaced returns the parts of the ascending ranges for which two lists of runs differ.
func misplaced(present []kernel.Range, have, want Runs) (list []kernel.Range) {
	if len(have) == 0 || len(want) == 0 {
		return nil
	}
	for _, r := range present {
		for part, is := range have.parts(r) {
			for piece, wanted := range want.parts(part) {
				if is != wanted {
					list = append(list, piece)
				}
			}
		}
	}
	return list
}
