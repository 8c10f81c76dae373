package memory

import (
	"context"
	"sort"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/ptrace"
)

// space is the address space of a process.
type space struct {
	*tree.Process
	tracker    tracker
	sumBuffers sumBuffers          // of the pool
	flags      map[mapKey][]string // VmFlags that were read before
	flagged    struct {
		from *procfs.Map  // the first of ptrace.KnownMaps, by which that list is recognised
		list []procfs.Map // the result of maps for it
	}
	// orphaned lists private mappings of deleted files. Their contents exist nowhere else, so all their
	// pages count as the process's own.
	orphaned []kernel.Range

	huge           hugePages
	cancelCollapse context.CancelFunc // may be nil

	reaper    bool // the program would reap its orphans; see suspendReapers
	suspended bool // it is a subreaper whose flag is cleared until resumeReapers

	stale atomic.Bool // a Write has found that flags are out of date
}

// space returns the address space of q, which lasts until the tree forgets q. It returns nil for nil.
func (g *Pool) space(q *tree.Process) *space {
	g.mu.Lock()
	defer g.mu.Unlock()
	if q == nil || g.spaces[q] != nil {
		return g.spaces[q]
	}
	s := &space{Process: q, tracker: tracker{fd: -1, off: g.Options.NoTracking}, sumBuffers: g.sumBuffers}
	g.spaces[q] = s
	q.OnForget(func() {
		s.endCollapse()
		s.closeTracker()
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.spaces, q)
	})
	return s
}

// Maps reads the mappings of a frozen process, with their VmFlags.
func (g *Pool) Maps(q *tree.Process) ([]procfs.Map, error) { return g.space(q).maps() }

// mapKey recognises a mapping from one checkpoint to the next.
type mapKey struct {
	kernel.Range
	ino    uint64
	path   string
	prot   uint32
	shared bool
}

func keyOf(m *procfs.Map) mapKey { return mapKey{m.Range, m.Ino, m.Path, m.Prot, m.Shared} }

// maps reads the mappings with their VmFlags. Reading the flags walks the page tables (some
// milliseconds per GB) and they rarely change, so they are read only when there is a new mapping. Later
// madvise(2) calls on a known mapping go unnoticed.
func (q *space) maps() ([]procfs.Map, error) {
	list, err := ptrace.KnownMaps(q.Frozen)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	if q.flagged.from == &list[0] && q.flags != nil {
		return q.flagged.list, nil
	}
	q.flagged.from = &list[0]
	if q.flagged.list, err = q.withFlags(list); err != nil {
		q.flagged.from = nil
	}
	return q.flagged.list, err
}

func (q *space) withFlags(list []procfs.Map) (_ []procfs.Map, err error) {
	if q.stale.Swap(false) || q.tracker.bySums { // which reads all memory anyway
		q.flags = nil
	}
	known := true
	for i := range list {
		m := &list[i]
		if m.Flags, known = q.flags[keyOf(m)]; !known {
			break
		}
	}
	if known && !q.replaced(list) {
		return list, nil
	}
	if list, err = q.Frozen.SMaps(); err != nil {
		return nil, err
	}
	q.flags = make(map[mapKey][]string, len(list))
	for _, m := range list {
		q.flags[keyOf(&m)] = m.Flags
	}
	return list, nil
}

// Readable returns the pages of a file mapping that exist: the mapping may be
// longer than the file.
func Readable(f *ptrace.Frozen, r kernel.Range) kernel.Range {
	one := make([]byte, 1)
	n := sort.Search(int(r.Len()/pageSize), func(i int) bool {
		return f.ReadForce(r.Start+uint64(i)*pageSize, one) != nil
	})
	return kernel.Range{Start: r.Start, End: r.Start + uint64(n)*pageSize}
}

// rangesOf returns the private mappings of p that match; nil matches all.
func rangesOf(p *image.Process, match func(*image.Mapping) bool) (out []kernel.Range) {
	for i := range p.Maps {
		if v := &p.Maps[i]; process.IsPrivate(v) && (match == nil || match(v)) {
			out = append(out, kernel.Range{Start: v.Start, End: v.End})
		}
	}
	return out
}

// unreadable returns the private mappings of p that it may not read itself.
func unreadable(p *image.Process) []kernel.Range {
	return rangesOf(p, func(v *image.Mapping) bool { return v.Prot&unix.PROT_READ == 0 })
}

// lastScan returns the origin of a copy of what the last scan found.
func (q *space) lastScan() taken {
	if !q.tracker.on() {
		return taken{of: q}
	}
	return taken{scan: q.tracker.seq, of: q, sums: q.tracker.sums}
}
