package memory

import (
	"bytes"
	"context"
	"crypto/rand"
	"hash/maphash"
	"os"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/ptrace"
)

// softDirty finds unchanged pages by their soft-dirty bits, which a write sets and /proc/PID/clear_refs
// clears. Source: Documentation/admin-guide/mm/soft-dirty.rst.
//
// Any process of the user can clear the bits. So we write a random token into the process after we have
// cleared them. They are valid while the token is ours and its page is dirty.
type softDirty struct {
	tokenAt uint64
	token   []byte // nil: the bits are not valid
	seed    maphash.Seed
	layout  layout // at the last numbered scan
	swap    swapWatch
}

// chooseTracking selects soft-dirty bits where userfaultfd cannot track writes. It may add a mapping, so
// it precedes captureMaps.
//
// A mapping that is registered with a userfaultfd never merges with one that is made later, and mremap(2) then
// refuses the two. So a program that calls it gets soft-dirty bits, too, or else hashes.
func (q *space) chooseTracking(ctx context.Context) {
	t := &q.tracker
	canRegister := kernel.PagemapScan.Available()
	switch {
	case t.off || t.on():
	case canRegister && !process.CallsMremap(q.PID):
	case kernel.SoftDirty.Available():
		t.soft = &softDirty{seed: maphash.MakeSeed()}
	case canRegister:
		t.hashes = &pageHashes{seed: maphash.MakeSeed()}
	}
	if t.soft != nil {
		t.soft.tokenAt, _ = q.Frozen.Scratch(ctx) //nolint:errcheck // with 0, all pages count as written
	}
}

// isClean judges an entry of pagemap. Reading a dropped page maps the zero page, which is not dirty. Without privilege
// it looks like a page that is shared since a fork, so only exclusive pages can count as unchanged.
func isClean(entry uint64) bool {
	const want = kernel.EntryPresent | kernel.EntryExclusive
	return entry&(want|kernel.EntryFile|kernel.EntrySoftDirty) == want
}

// scanSoftDirty determines s.written; with mark, it numbers the scan and, unless tracking rests, clears the bits.
func (q *space) scanSoftDirty(pm *os.File, s *scanned, mark bool) error {
	t := &q.tracker
	clean, err := q.Tracer.Sys().PagemapRead(pm, q.PID, s.present, isClean)
	if err != nil {
		return err
	}
	mergeable, err := q.mergeable()
	if err != nil {
		return err
	}
	t.untracked = append(t.untracked, mergeable...)
	if !t.soft.swap.quiet() || !t.soft.valid(q.Frozen, pm) {
		t.soft.token, clean = nil, nil
	}
	if !mark && !ksmIdle() { // a rollback may have undone MADV_MERGEABLE, and unmerging does not set the bits again
		clean = nil
	}
	same, now, err := t.soft.layout.compare(q.Frozen.ReadForce, t.soft.seed, s.present, kernel.Subtract(clean, kernel.Joined(t.untracked)))
	if err != nil {
		return err
	}
	s.written = kernel.Subtract(s.present, same)
	if mark {
		t.record(s.written)
		t.soft.layout, t.untracked = now, mergeable // the program may unmerge them before the next scan
		t.armed = t.armed && t.soft.token != nil    // else the bits say nothing of the program's habits
		t.armed = !q.rests(s.present, q.dirtyPages(pm, s)) && t.soft.clear(q.Frozen)
	}
	return nil
}

// dirtyPages returns the pages that the program has written. Far more may count as written, such as those in swap.
func (q *space) dirtyPages(pm *os.File, s *scanned) []kernel.Range {
	if !q.tracker.armed || !isNearlyAll(s.written, s.present) {
		return nil // they are too few to matter
	}
	dirty, _ := q.Tracer.Sys().PagemapRead(pm, q.PID, s.written, func(e uint64) bool { return e&kernel.EntrySoftDirty != 0 }) // without them, tracking goes on
	return dirty
}

// valid reports whether we were the last to clear the bits. It also proves that a write sets them.
func (d *softDirty) valid(f *ptrace.Frozen, pm *os.File) bool {
	have := make([]byte, len(d.token))
	if d.token == nil || f.ReadForce(d.tokenAt, have) != nil || !bytes.Equal(have, d.token) {
		return false
	}
	page := d.tokenAt &^ (pageSize - 1)
	dirty, err := f.Tracer().Sys().PagemapRead(pm, f.PID, []kernel.Range{{Start: page, End: page + pageSize}},
		func(e uint64) bool { return e&kernel.EntrySoftDirty != 0 })
	return err == nil && len(dirty) > 0
}

// clear clears the bits and reports whether they are valid from now on. A valid token stays the same,
// since a rollback restores that of its epoch.
func (d *softDirty) clear(f *ptrace.Frozen) bool {
	if d.token == nil {
		d.token = []byte(rand.Text())
	}
	if d.tokenAt == 0 || f.Tracer().Sys().ClearSoftDirty(f.PID) != nil || f.WriteForce(d.tokenAt, d.token) != nil {
		d.token = nil
	}
	return d.token != nil
}
