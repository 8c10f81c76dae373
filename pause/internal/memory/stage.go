package memory

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
)

// Ranks wait for each other, so work beside them holds up all cores, while work in the stall is shared among the
// cores. Therefore the stall copies the pages, sums them, and arranges and hashes their page file.

// stagePiece is how much is copied before it is summed: it stays in the core's cache.
const stagePiece = 256 << 10

// hashPiece is how much of a page file is hashed at a time. The hash spreads it over the cores.
const hashPiece = 64 << 20

// staging brings the buffer of one Copy to its epoch.
type staging struct {
	c    *Copy
	old  *ramCopy // what the buffer holds
	most int64    // see Pool.resize
	id   image.Identity
	read ReadPages

	before    *Copy          // of the committed epoch, if the image may share pages with its file; else nil
	unchanged []kernel.Range // since before, as far as the tracker knows
	decided   bool           // c.shared is set

	wanted   []kernel.Range // to be read into the buffer
	compared []kernel.Range // the buffer has their sums at before
	unplaced int64          // bytes that have to be written and have no room
}

// newStaging takes the buffer that earlier epochs have left for c. It is that of c from now on.
func (s *Epoch) newStaging(c *Copy) *staging {
	st := &staging{c: c, old: s.pool.takeSpare(c.owner()), most: s.budget.most, id: s.id}
	c.epoch, c.ram = s.id.Epoch, newRAMCopy(nil, st.old.buf)
	if b := s.base[c.owner()]; b != nil && b.number == c.number {
		st.before, st.unchanged, c.base, c.since = b, c.Unwritten(b), b.file, b.epoch
	}
	return st
}

// share decides which of the unchanged pages the image takes from the files of the committed one.
func (st *staging) share(unchanged []kernel.Range) {
	if st.decided = true; st.before != nil {
		st.c.same = kernel.Joined(unchanged)
		st.c.shared = rangesOfSpans(st.before.file.Shareable(spans(st.c.same)))
	}
}

// placeAll gives every page a place in the buffer, which then serves a rollback too. Pages that are there stay.
func (st *staging) placeAll() error {
	c, old := st.c, st.old
	if err := c.pool.resize(old.buf, c.Bytes(), st.most); err != nil {
		return err
	}
	old.trim()
	m := reuse(c.runs, old)
	if m == nil || old.of == nil {
		c.ram, st.wanted = newRAMCopy(c.runs, old.buf), c.runs
		return nil
	}
	c.ram, st.wanted = m, kernel.Subtract(m.runs, kernel.Intersect(c.Unwritten(old.of), old.runs))
	switch {
	case old.of == st.before:
		st.compared = old.runs
	case st.before != nil && old.of.since == st.before.epoch: // the buffer has an epoch that was abandoned
		st.compared = kernel.Intersect(old.runs, old.of.same)
	}
	return nil
}

// placeChanged gives the pages that the image has to write a place in the buffer, as far as there is room.
func (st *staging) placeChanged(b *budget) error {
	st.share(st.unchanged)
	changed := kernel.Subtract(st.c.runs, st.c.shared)
	fit := b.takeUpTo(kernel.Total(changed))
	st.unplaced = kernel.Total(changed) - fit
	return st.placeOnly(firstBytes(changed, fit))
}

// placeWithin is placeAll if whole is set, and else placeChanged. If the kernel refuses the buffer, as it may under
// strict overcommit, nothing has room.
func (st *staging) placeWithin(b *budget, whole bool) (err error) {
	if whole {
		err = st.placeAll()
	} else {
		err = st.placeChanged(b)
	}
	if errors.Is(err, unix.ENOMEM) {
		err = st.placeChanged(&budget{})
	}
	return err
}

// placeOnly gives the ranges a place in the buffer, and no others.
func (st *staging) placeOnly(list []kernel.Range) error {
	if err := st.c.pool.resize(st.old.buf, kernel.Total(list), st.most); err != nil {
		return err
	}
	st.c.ram, st.wanted = newRAMCopy(list, st.old.buf), list
	return nil
}

// firstBytes returns the first n bytes of list.
func firstBytes(list []kernel.Range, n int64) (first []kernel.Range) {
	for _, r := range list {
		if r.End = min(r.End, r.Start+uint64(n)); n > 0 { //nolint:gosec // not negative
			first, n = append(first, r), n-int64(r.Len()) //nolint:gosec // at most n
		}
	}
	return first
}

// fill copies what the stagings want, and then makes their layouts. The workers share all of it, however the
// memory is spread over processes.
func fill(ctx context.Context, workers int, all ...*staging) error {
	type unit struct {
		st     *staging
		ranges []kernel.Range
		equal  []kernel.Range
	}
	var units []*unit
	byStaging := make([][]*unit, len(all))
	for i, st := range all {
		st.wanted = kernel.Intersect(st.c.ram.runs, st.wanted)
		st.c.copied = kernel.Total(st.wanted)
		for _, ranges := range cut(st.wanted, unitSize) {
			byStaging[i] = append(byStaging[i], &unit{st: st, ranges: ranges})
		}
	}
	for k, more := 0, true; more; k++ { // in turns: readers of one process would contend for its page tables
		more = false
		for _, list := range byStaging {
			if k < len(list) {
				units, more = append(units, list[k]), true
			}
		}
	}
	err := spread(ctx, workers, len(units), func(i int) (err error) {
		units[i].equal, err = units[i].st.copyUnit(units[i].ranges)
		return err
	})
	if err != nil {
		return err
	}
	return spread(ctx, workers, len(all), func(i int) error {
		unchanged := slices.Clone(all[i].unchanged)
		for _, u := range byStaging[i] {
			unchanged = append(unchanged, u.equal...)
		}
		return all[i].layOut(ctx, unchanged)
	})
}

// copyUnit reads ranges into the buffer and sums their pages. It returns those that are as they were at st.before.
func (st *staging) copyUnit(ranges []kernel.Range) (equal []kernel.Range, _ error) {
	m := st.c.ram
	var local [][]byte
	for _, piece := range cut(ranges, stagePiece) {
		local = local[:0]
		for _, r := range piece {
			local = append(local, m.view(r))
		}
		if err := st.read(local, piece); err != nil {
			return nil, err
		}
		for i, r := range piece {
			sums := m.sums(r)
			for k := range sums {
				sum, at := image.SumPage(local[i][k*pageSize:][:pageSize]), r.Start+uint64(k)*pageSize
				if page := (kernel.Range{Start: at, End: at + pageSize}); sum == sums[k] && touches(st.compared, page) {
					equal = appendJoined(equal, page)
				}
				sums[k] = sum
			}
		}
		progress.Made()
	}
	return equal, nil
}

// appendJoined appends r to list, as a part of the last range if it follows that.
func appendJoined(list []kernel.Range, r kernel.Range) []kernel.Range {
	if n := len(list) - 1; n >= 0 && list[n].End == r.Start {
		list[n].End = r.End
		return list
	}
	return append(list, r)
}

// layOut arranges and hashes the pages of the filled buffer that the image has to write.
func (st *staging) layOut(ctx context.Context, unchanged []kernel.Range) error {
	c, m := st.c, st.c.ram
	if int64(m.size) == c.Bytes() {
		m.of = c
	}
	if !st.decided {
		st.share(unchanged)
	}
	if c.laid = kernel.Subtract(m.runs, c.shared); len(c.laid) == 0 {
		return nil
	}
	newLayout := image.ProcessLayout
	if c.of == nil {
		newLayout = image.ObjectLayout
	}
	c.layout = newLayout(st.id, c.number)
	for _, r := range kernel.Pieces(c.laid, hashPiece) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		c.layout.Add(r.Start, m.view(r), m.sums(r))
		progress.Made()
	}
	return nil
}

// frozenReader returns the function that reads pages of list from the frozen process, which may not read
// those in closed itself.
//
// It uses /proc/PID/mem for memory that the process itself may not read or that it shares with a fork.
// process_vm_readv(2) is faster, but it pins pages, and before the kernel pins a page that forks share it makes a
// private copy, which stays (measured on 6.18: as much memory again for each process).
func (q *space) frozenReader(list, closed []kernel.Range) (ReadPages, error) {
	forced, err := q.sharedPages(list)
	if err != nil {
		return nil, err
	}
	f := q.Frozen
	forced = kernel.Joined(append(forced, closed...))
	throughFile := readEach(func(r kernel.Range, dst []byte) error { return f.ReadForce(r.Start, dst) })
	return func(local [][]byte, remote []kernel.Range) error {
		if slices.ContainsFunc(remote, func(r kernel.Range) bool { return touches(forced, r) }) {
			return throughFile(local, remote)
		}
		return f.ReadMemV(local, remote)
	}, nil
}

// readEach returns the ReadPages that calls read for one range after the other.
func readEach(read func(kernel.Range, []byte) error) ReadPages {
	return func(local [][]byte, remote []kernel.Range) error {
		for i, r := range remote {
			if err := read(r, local[i]); err != nil {
				return err
			}
		}
		return nil
	}
}

// frozenReader returns the function that reads pages of list from the frozen process of c.
func (c *Copy) frozenReader(list []kernel.Range) (ReadPages, error) {
	read, err := c.of.frozenReader(list, unreadable(c.im))
	return c.sums.checkReads(read), err
}
