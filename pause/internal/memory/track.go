package memory

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/anonmem"
	"github.com/lampause/lampause/process/placement"
)

// tracker tracks the dirty pages of a process. The kernel write-protects the pages through a
// userfaultfd (WP_ASYNC): the first write to a page costs the program a fault of about 1 us and is
// recorded; no handler is woken. Without that, pages are compared by their sums.
//
// Scans are numbered. dirty[s] are the pages written between the scans s-1 and
// s; what is not known counts as written.
type tracker struct {
	fd     int       // userfaultfd of the process, ours; -1 without
	bySums bool      // instead of fd
	sums   *pageSums // of the last numbered scan; nil unless that has armed a tracker bySums
	off    bool
	seq    int
	dirty  map[int][]kernel.Range
	armed  bool // the last scan write-protected or summed what it found
	moving bool // the scan is for a move, which protects huge pages too
	rest   int  // checkpoints until arming is tried again
	// restored says that a rollback has written pages since the last numbered scan. They are not the program's habit.
	restored bool
	// rewrites says that the last two images differ nearly everywhere, so that the rest goes on.
	rewrites bool
	// untracked is memory whose marks say nothing about the time since the last numbered scan.
	untracked []kernel.Range
}

// on reports whether writes are tracked.
func (t *tracker) on() bool { return t.fd >= 0 || t.bySums }

// idle reports whether the last scan has left the pages unprotected, although they could be tracked.
func (t *tracker) idle() bool { return !t.armed && t.on() }

// chooseTracking selects sums where a userfaultfd cannot track writes.
//
// A mapping that is registered with a userfaultfd never merges with one that is made later, and mremap(2) then
// refuses the two. So a program that calls it gets sums, too.
func (q *space) chooseTracking() {
	if t := &q.tracker; !t.off && !t.on() {
		t.bySums = !kernel.PagemapScan.Available() || process.CallsMremap(q.PID)
	}
}

// record numbers a scan.
func (t *tracker) record(written []kernel.Range) {
	t.seq++
	if t.dirty == nil {
		t.dirty = map[int][]kernel.Range{}
	}
	t.dirty[t.seq], t.untracked = written, nil
	delete(t.dirty, t.seq-keepScans)
}

// scanned is the outcome of a scan.
type scanned struct {
	present []kernel.Range // pages of the process' own, ascending
	written []kernel.Range // those of them written since the scan before
	huge    []kernel.Range // those of them in huge pages
	guards  []kernel.Range // guard pages, as far as the kernel reports them
}

const (
	// keepScans is how many lists of written pages are kept: that since the committed epoch, plus the scans
	// of abandoned checkpoints and of a move.
	keepScans = 6
	// restCheckpoints is for how many checkpoints, at least, tracking is off for a program that writes more than
	// nearlyAll of its memory between two checkpoints. Tracking costs it 1 us for the first write to a page;
	// copying, writing and sending a page takes several times that.
	restCheckpoints = 4
	nearlyAll       = 0.9
)

func twice(fn func() error) error {
	err := fn()
	if err != nil {
		err = fn()
	}
	return err
}

// closeTracker ends the tracking; what it knew is forgotten.
func (q *space) closeTracker() {
	t := &q.tracker
	if t.fd >= 0 {
		_ = unix.Close(t.fd) // the kernel forgets its marks
	}
	*t = tracker{fd: -1, seq: t.seq + 1, off: t.off}
	q.flags = nil
}

// scan finds the present and the written pages of the private mappings, which are those of im. With
// mark, what it found is protected again, and the scan gets a number.
func (q *space) scan(ctx context.Context, im *image.Process, mark bool) (*scanned, error) {
	q.endCollapse()
	private := rangesOf(im, nil)
	pm, err := q.pagemap()
	if err != nil {
		return nil, err
	}
	defer func() { _ = pm.Close() }() // read only
	s, err := q.findPages(pm, private, im)
	if err != nil {
		return nil, err
	}
	// Pages that are still those of a deleted file have no marks.
	t := &q.tracker
	unmarked := kernel.Subtract(kernel.Intersect(kernel.Joined(q.orphaned), private), s.present)
	s.present = kernel.Intersect(kernel.Joined(append(s.present, unmarked...)), private)
	q.huge.note(s)
	if t.bySums {
		return s, q.scanSums(ctx, im, s, mark)
	}
	s.written = kernel.Intersect(kernel.Joined(slices.Concat(s.written, unmarked, t.untracked)), s.present)
	if mark && t.fd >= 0 {
		err = q.mark(pm, s)
	}
	return s, err
}

// findPages returns the pages that only the process has. All count as written unless a userfaultfd protects them.
func (q *space) findPages(pm *os.File, private []kernel.Range, im *image.Process) (*scanned, error) {
	found, err := q.scanPages(pm, im.Maps)
	if errors.Is(err, kernel.ErrNotSupported) {
		return q.readPages(pm, private, placement.MayBeHuge(im))
	}
	if err != nil {
		return nil, err
	}
	var present, written, huge, guards []kernel.Range
	for _, r := range found {
		at := kernel.Range{Start: r.Start, End: r.End}
		if r.Categories&kernel.PageIsGuard != 0 {
			guards = append(guards, at)
			continue
		}
		present = append(present, at)
		if r.Categories&kernel.PageIsHuge != 0 {
			huge = append(huge, at)
		}
		// Where a written page was dropped the kernel leaves a marker, which looks
		// like a swapped page that was not written. Only pages that are present can
		// therefore count as unwritten.
		const protected = kernel.PageIsPresent | kernel.PageIsWPAllowed
		if r.Categories&(protected|kernel.PageIsWritten) != protected {
			written = append(written, at)
		}
	}
	return &scanned{present: present, written: written, huge: kernel.Joined(huge), guards: kernel.Intersect(kernel.Joined(guards), private)}, nil
}

func (q *space) pagemap() (*os.File, error) {
	pm, err := os.Open("/proc/" + strconv.Itoa(q.PID) + "/pagemap")
	if err != nil {
		return nil, fmt.Errorf("pid %d: %w", q.PID, err)
	}
	return pm, nil
}

// scanPages finds the pages that only the process has. It asks for swapped pages, too: while the kernel
// moves a page, to make room for huge ones, the page counts as swapped and not as present, and would
// otherwise be missed.
func (q *space) scanPages(pm *os.File, maps []image.Mapping) ([]kernel.PageRegion, error) {
	const categories = kernel.PageIsWritten | kernel.PageIsPresent | kernel.PageIsWPAllowed | kernel.PageIsHuge
	found, err := q.scanParts(pm, maps, categories|kernel.PageIsGuard)
	if !errors.Is(err, unix.EINVAL) {
		return found, err
	}
	if found, err = q.scanParts(pm, maps, categories); err != nil {
		return nil, err
	}
	return q.markGuards(found)
}

// scanParts scans the address space, except for shared mappings: a rank has one for each rank of its node. Within the bulk
// it does not ask which pages are a file's: for that the kernel looks up every page, instead of reading page tables alone.
func (q *space) scanParts(pm *os.File, maps []image.Mapping, categories uint64) (found []kernel.PageRegion, _ error) {
	var shared []kernel.Range
	for i := range maps {
		if m := &maps[i]; m.Shared {
			shared = append(shared, kernel.Range{Start: m.Start, End: m.End})
		}
	}
	shared, start := kernel.Joined(shared), uint64(0)
	upTo := func(end, without uint64) error {
		for _, r := range kernel.Subtract([]kernel.Range{{Start: start, End: end}}, shared) {
			part, err := q.Tracer.Sys().PagemapScan(pm, q.PID, kernel.Scan{
				Start: r.Start, End: r.End, Mask: without, Inverted: without, AnyOf: kernel.PageIsPresent | kernel.PageIsSwapped, Return: categories,
			})
			if found = append(found, part...); err != nil {
				return err
			}
		}
		start = end
		return nil
	}
	for _, r := range anonmem.Ranges(maps) {
		if err := upTo(r.Start, kernel.PageIsFile|kernel.PageIsPFNZero); err != nil {
			return nil, err
		}
		if err := upTo(r.End, kernel.PageIsPFNZero); err != nil {
			return nil, err
		}
	}
	err := upTo(arch.UserEnd, kernel.PageIsFile|kernel.PageIsPFNZero)
	return found, err
}

// markGuards finds guard pages by the fact that they cannot be read. Linux has them since 6.13, but
// distinguishes them from swapped pages only since 6.16.
func (q *space) markGuards(found []kernel.PageRegion) ([]kernel.PageRegion, error) {
	var out []kernel.PageRegion
	one := make([]byte, 1)
	for _, r := range found {
		if r.Categories&kernel.PageIsPresent != 0 {
			out = append(out, r)
			continue
		}
		for at := r.Start; at < r.End; at += pageSize {
			page := kernel.PageRegion{Start: at, End: at + pageSize, Categories: r.Categories}
			err := q.Frozen.ReadForce(at, one)
			if errors.Is(err, unix.EIO) && kernel.GuardPages() {
				page.Categories |= kernel.PageIsGuard
			} else if err != nil {
				return nil, err
			}
			out = append(out, page)
		}
	}
	return out, nil
}

// readPages is the scan of kernels before 6.7, which do not tell which pages are huge.
func (q *space) readPages(pm *os.File, private, mayBeHuge []kernel.Range) (*scanned, error) {
	if q.tracker.fd >= 0 {
		q.closeTracker()
	}
	q.tracker.off = !q.tracker.on()
	own, err := q.Tracer.Sys().PagemapRead(pm, q.PID, private, func(e uint64) bool {
		return e&(kernel.EntryPresent|kernel.EntrySwapped) != 0 && e&(kernel.EntryFile|kernel.EntryGuard) == 0
	})
	return &scanned{present: own, written: own, huge: kernel.Intersect(own, mayBeHuge)}, err
}

// sharedPages returns the pages of list that the process may still share with its parent or a child since the
// fork. The check costs a tenth as much as copying, so it is done only where there are such processes.
func (q *space) sharedPages(list []kernel.Range) ([]kernel.Range, error) {
	if !q.Kin {
		return nil, nil
	}
	pm, err := q.pagemap()
	if err != nil {
		return nil, err
	}
	defer func() { _ = pm.Close() }() // read only
	return q.Tracer.Sys().PagemapRead(pm, q.PID, list, func(e uint64) bool { return e&kernel.EntryExclusive == 0 })
}

// rests reports whether a numbered scan leaves the written pages unprotected, as the program would only fault on
// all of them again.
func (q *space) rests(present, written []kernel.Range) bool {
	t := &q.tracker
	if t.armed && !t.restored && isNearlyAll(kernel.Subtract(written, q.huge.unprotected), kernel.Subtract(present, q.huge.unprotected)) {
		t.rest = restCheckpoints
	}
	t.restored = false
	if t.rest == 0 && (t.armed || !t.rewrites) {
		return false
	}
	t.armed, t.rest = false, max(0, t.rest-1)
	return true
}

func isNearlyAll(part, all []kernel.Range) bool {
	return float64(kernel.Total(part)) > float64(kernel.Total(all))*nearlyAll
}

// mark numbers a scan and write-protects what was written, so that the next
// one finds what was written after this one.
func (q *space) mark(pm *os.File, s *scanned) error {
	t := &q.tracker
	if t.record(s.written); q.rests(s.present, s.written) {
		return nil
	}
	if q.huge.unprotected = nil; !t.moving {
		q.huge.chooseUnprotected(s.written, q.Frozen.ReadForce)
	}
	const pages = kernel.PageIsWritten | kernel.PageIsWPAllowed | kernel.PageIsPresent
	t.armed = false
	for _, r := range kernel.Subtract([]kernel.Range{{End: arch.UserEnd}}, q.huge.unprotected) {
		scan := kernel.Scan{Start: r.Start, End: r.End, Flags: kernel.ScanWPMatching, Mask: pages, Return: kernel.PageIsWritten}
		if _, err := q.Tracer.Sys().PagemapScan(pm, q.PID, scan); err != nil {
			return err
		}
	}
	t.armed = true
	return nil
}

// since returns the pages written after scan number seq, up to the last one;
// ok is false when that is not known.
func (t *tracker) since(seq int) (list []kernel.Range, ok bool) {
	if !t.on() || seq <= 0 || seq > t.seq {
		return nil, false
	}
	for s := seq + 1; s <= t.seq; s++ {
		d, known := t.dirty[s]
		if !known {
			return nil, false
		}
		list = append(list, d...)
	}
	return kernel.Joined(list), true
}
