package placement

import (
	"cmp"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
)

// view is memory as one process maps it.
type view struct {
	pid     int
	present []kernel.Range // addresses, or offsets in an object
	shift   uint64         // from those to addresses
	shared  bool
}

// addresses returns where the process has the pages. The kernel finds a page of shared memory only if this
// process has used it, so those are read.
func (v *view) addresses(pages []uint64) []uint64 {
	if !v.shared {
		return pages
	}
	addrs, bytes := make([]uint64, len(pages)), make([]kernel.Range, len(pages))
	for i, at := range pages {
		addrs[i], bytes[i] = at+v.shift, kernel.Range{Start: at + v.shift, End: at + v.shift + 1}
	}
	_ = kernel.New(nil).ReadMemV(v.pid, [][]byte{make([]byte, len(pages))}, bytes) // else their nodes are unknown
	return addrs
}

func (v *view) sample() Runs {
	return sample(v.present, func(pages []uint64) []int32 { return kernel.PageNodes(v.pid, v.addresses(pages)) })
}

// move puts the pages of r on their nodes.
func (v *view) move(r kernel.Range, to Runs) {
	for node, pieces := range to.byNode(r) {
		var pages []uint64
		for _, page := range kernel.Pieces(pieces, pageSize) {
			pages = append(pages, page.Start)
		}
		kernel.MovePages(v.pid, v.addresses(pages), node)
		progress.Made()
	}
}

// Process is a frozen process, and its description.
type Process struct {
	PID   int // ours
	Image *image.Process
}

// objectViews returns views of the objects that processes share, by number: ascending, and one for each page.
// present returns the pages of an object.
func objectViews(procs []Process, present func(id int) []kernel.Range) map[int][]view {
	views, unseen := map[int][]view{}, map[int][]kernel.Range{}
	for _, p := range procs {
		for i := range p.Image.Maps {
			m := &p.Image.Maps[i]
			if m.Object == 0 || !m.Shared || m.Prot&unix.PROT_READ == 0 {
				continue
			}
			left, ok := unseen[m.Object]
			if !ok {
				left = present(m.Object)
			}
			mapped := []kernel.Range{{Start: m.Offset, End: m.Offset + m.End - m.Start}}
			for _, r := range kernel.Intersect(left, mapped) {
				views[m.Object] = append(views[m.Object], view{p.PID, []kernel.Range{r}, m.Start - m.Offset, true})
			}
			unseen[m.Object] = kernel.Subtract(left, mapped)
		}
	}
	for id, list := range views {
		slices.SortFunc(list, func(a, b view) int { return cmp.Compare(a.present[0].Start, b.present[0].Start) })
		joined := list[:1]
		for _, v := range list[1:] {
			if last := &joined[len(joined)-1]; last.pid == v.pid && last.shift == v.shift {
				last.present = append(last.present, v.present...)
			} else {
				joined = append(joined, v)
			}
		}
		views[id] = joined
	}
	return views
}
