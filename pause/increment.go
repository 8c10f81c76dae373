package pause

import (
	"bytes"
	"errors"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// increment lists the memory of the tentative epoch that is unchanged since the committed epoch. The
// committed image has it, so it need not be written again.
type increment struct {
	base    job.Epoch // 0: nothing is known to be the same
	same    map[int][]kernel.Range
	objects map[int][]kernel.Range // by number
}

// DistrustImage makes the next image share no memory with that of the committed epoch, which may be damaged.
func (p *Pod) DistrustImage() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.committed != nil {
		p.committed.damaged = true
	}
}

// increment asks the trackers which memory of snap, whose copy is complete, is unchanged since the
// committed epoch. Anything unknown counts as changed.
func (p *Pod) increment(snap *snapshot) increment {
	p.mu.Lock()
	defer p.mu.Unlock()
	inc := increment{same: map[int][]kernel.Range{}}
	if p.committed == nil || p.committed.damaged || p.tentative != snap {
		return inc
	}
	if p.cfg.KeepInputs { // their copies are shared even if no memory is
		inc.base = p.committed.epoch
	}
	for _, c := range snap.procs {
		k := slices.IndexFunc(p.committed.procs, func(o *captured) bool { return o.pid == c.pid && o.image.PID == c.image.PID })
		if k < 0 {
			continue
		}
		if same := p.group.unchanged(p.committed.procs[k], c); len(same) > 0 {
			inc.same[c.pid], inc.base = same, p.committed.epoch
		}
	}
	return inc
}

// unchanged returns the pages that both copies of a process' memory have and that were not written in between.
// Pages written after the later copy may be left out too, because the tracker answers up to its last scan.
func (g *group) unchanged(before, now *captured) []kernel.Range {
	old, cur := before.pages.from(), now.pages.from()
	q := g.space(g.Known(now.pid))
	if q == nil || old.of != q || cur.of != q || old.scan == 0 || cur.scan == 0 {
		return nil
	}
	written, known := q.tracker.since(old.scan)
	if !known {
		return nil
	}
	return subtract(intersect(now.pages.ranges(), before.pages.ranges()), written)
}

// compareObjects completes inc with memory that processes share. Any process that maps it may write to
// it, so writes are not tracked; the two copies are compared instead, while the program runs.
func (p *Pod) compareObjects(snap *snapshot, inc *increment) {
	p.mu.Lock()
	before := p.committed
	if before == nil || before.damaged || p.tentative != snap {
		p.mu.Unlock()
		return
	}
	done := before.use()
	p.mu.Unlock()
	defer done()
	inc.objects = map[int][]kernel.Range{}
	for i, o := range snap.objects[:min(len(snap.objects), len(before.objects))] {
		if same := o.unchanged(before.objects[i]); len(same) > 0 {
			inc.objects[i+1], inc.base = same, before.epoch
		}
	}
}

// unchanged returns the pages that are equal in both copies; none if either copy is not, or no longer,
// in memory.
func (o *object) unchanged(before *object) []kernel.Range {
	old, kept := before.pages.(*memory)
	now, copied := o.pages.(*memory)
	if !kept || !copied || old.buf == nil || now.buf == nil || o.key != before.key {
		return nil
	}
	var same []kernel.Range
	for _, r := range intersect(now.runs, old.runs) {
		a, b := now.view(r), old.view(r)
		for at := 0; at < len(a); at += pageSize {
			if !bytes.Equal(a[at:at+pageSize], b[at:at+pageSize]) {
				continue
			}
			start := r.Start + uint64(at)
			if k := len(same) - 1; k >= 0 && same[k].End == start {
				same[k].End += pageSize
			} else {
				same = append(same, kernel.Range{Start: start, End: start + pageSize})
			}
		}
	}
	return same
}

// bytes returns how much of the memory of snap has to be written.
func (inc increment) bytes(snap *snapshot) (sum int64) {
	for _, c := range snap.procs {
		sum += c.pages.bytes() - total(inc.same[c.pid])
	}
	for i, o := range snap.objects {
		sum += o.pages.bytes() - total(inc.objects[i+1])
	}
	return sum
}

// begin starts the image, based on the committed epoch's image if that is available here. Call release
// once the image is written.
func (inc increment) begin(dir *image.JobDir, id image.Identity, o image.Options) (w *image.Writer, release func() error, err error) {
	release = func() error { return nil }
	if w, err = dir.Create(id, o); err != nil || inc.base == 0 {
		return w, release, err
	}
	r, rerr := dir.Open(inc.base, id.Pod)
	if rerr != nil {
		return w, release, nil //nolint:nilerr // gone, or damaged: all is written
	}
	if err := w.Base(r); err != nil {
		return nil, release, errors.Join(err, r.Close(), w.Abort())
	}
	return w, r.Close, nil
}

// keep has pw reuse the pages in same from its base image, and returns the remaining ranges of all,
// which must be written.
func keep(pw *image.PageWriter, all, same []kernel.Range) []kernel.Range {
	if len(same) == 0 {
		return all
	}
	same = kernel.Joined(same)
	spans := make([]image.Span, len(same))
	for i, r := range same {
		spans[i] = image.Span{Start: r.Start, End: r.End}
	}
	var again []kernel.Range
	for _, s := range pw.Keep(spans) {
		again = append(again, kernel.Range{Start: s.Start, End: s.End})
	}
	return subtract(all, subtract(same, again))
}
