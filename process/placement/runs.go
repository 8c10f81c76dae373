package placement

import (
	"iter"
	"math"
	"slices"
	"sort"
	"strconv"
	"strings"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
)

const (
	pageSize = image.PageSize
	hugeSize = 2 << 20
)

// run says where the pages from start up to the next run are.
type run struct {
	start uint64
	cycle string // a byte for each node; the pages take turns. Mostly there is one.
}

func nodeAt(cycle string, addr uint64) byte { return cycle[addr/pageSize%uint64(len(cycle))] }

// Runs are the nodes of pages, ascending by address. Nil says nothing.
type Runs []run

// Of returns the runs of p, which may be nil; none if this machine has one node.
func Of(p *image.Placement) Runs {
	if p == nil || !here().hasSeveral() {
		return nil
	}
	return parse(p.Pages)
}

// parse reads image.Placement.Pages; nil if it is not understood.
func parse(text string) (runs Runs) {
	var at uint64
	for field := range strings.FieldsSeq(text) {
		step, list, _ := strings.Cut(field, ":")
		pages, err := strconv.ParseUint(step, 10, 64)
		if err != nil || pages > (math.MaxUint64-at)/pageSize {
			return nil
		}
		var cycle []byte
		for number := range strings.SplitSeq(list, ",") {
			node, err := strconv.ParseUint(number, 10, 8)
			if err != nil {
				return nil
			}
			cycle = append(cycle, byte(node))
		}
		at += pages * pageSize
		runs = runs.with(at, string(cycle))
	}
	return runs
}

// String returns the form of image.Placement.Pages.
func (runs Runs) String() string {
	var text []byte
	var at uint64
	for _, r := range runs {
		text, at = strconv.AppendUint(append(text, ' '), (r.start-at)/pageSize, 10), r.start
		for i := range len(r.cycle) {
			text = strconv.AppendUint(append(text, ":,"[min(i, 1)]), uint64(r.cycle[i]), 10)
		}
	}
	return strings.TrimSpace(string(text))
}

// with appends a run, unless it continues the last.
func (runs Runs) with(start uint64, cycle string) Runs {
	if strings.Count(cycle, cycle[:1]) == len(cycle) {
		cycle = cycle[:1]
	}
	if len(runs) > 0 && runs[len(runs)-1].cycle == cycle {
		return runs
	}
	return append(runs, run{start, cycle})
}

// parts cuts r where runs begin. The first run also stands for what is before it. There is at least one run.
func (runs Runs) parts(r kernel.Range) iter.Seq2[kernel.Range, string] {
	return func(yield func(kernel.Range, string) bool) {
		i := max(0, sort.Search(len(runs), func(i int) bool { return runs[i].start > r.Start })-1)
		for at := r.Start; at < r.End; i++ {
			end := r.End
			if i+1 < len(runs) {
				end = min(end, runs[i+1].start)
			}
			if !yield(kernel.Range{Start: at, End: end}, runs[i].cycle) {
				return
			}
			at = end
		}
	}
}

// byNode returns the pieces of r that each node has. r begins at a page.
func (runs Runs) byNode(r kernel.Range) map[int][]kernel.Range {
	all := map[int][]kernel.Range{}
	for part, cycle := range runs.parts(r) {
		size := part.Len()
		if len(cycle) > 1 {
			size = pageSize
		}
		for _, piece := range kernel.Pieces([]kernel.Range{part}, size) {
			node := int(nodeAt(cycle, piece.Start))
			all[node] = append(all[node], piece)
		}
	}
	return all
}

// isUniform reports whether all of r is on one node, as a huge page is.
func (runs Runs) isUniform(r kernel.Range) bool {
	if len(runs) > 0 {
		for part, cycle := range runs.parts(r) {
			return part == r && len(cycle) == 1
		}
	}
	return true
}

// nodes returns the nodes that occur.
func (runs Runs) nodes() (all []int) {
	for _, r := range runs {
		for _, node := range []byte(r.cycle) {
			if !slices.Contains(all, int(node)) {
				all = append(all, int(node))
			}
		}
	}
	return all
}

// Write passes data, which belongs at the start of a page, to write, so that the pages which that allocates come
// from their nodes. It may come in pieces, in any order.
//
// Expected errors: those of write.
func (runs Runs) Write(addr uint64, data []byte, write func(addr uint64, data []byte) error) error {
	if len(runs) == 0 {
		return write(addr, data)
	}
	for node, pieces := range runs.byNode(kernel.Range{Start: addr, End: addr + uint64(len(data))}) {
		err := kernel.PreferNode(node, func() error {
			for _, r := range pieces {
				if err := write(r.Start, data[r.Start-addr:r.End-addr]); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
