package pause

import (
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
		if same := c.pages.Unwritten(p.committed.procs[k].pages); len(same) > 0 {
			inc.same[c.pid], inc.base = same, p.committed.epoch
		}
	}
	return inc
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
		if o.key != before.objects[i].key {
			continue
		}
		if same := o.pages.EqualPages(before.objects[i].pages); len(same) > 0 {
			inc.objects[i+1], inc.base = same, before.epoch
		}
	}
}

// bytes returns how much of the memory of snap has to be written.
func (inc increment) bytes(snap *snapshot) (sum int64) {
	for _, c := range snap.procs {
		sum += c.pages.Bytes() - kernel.Total(inc.same[c.pid])
	}
	for i, o := range snap.objects {
		sum += o.pages.Bytes() - kernel.Total(inc.objects[i+1])
	}
	return sum
}

type createImage func(*image.JobDir, image.Identity, image.Options) (*image.Writer, error)

// begin starts the image, based on the committed epoch's image if that is available here. Call release
// once the image is written.
func (inc increment) begin(create createImage, dir *image.JobDir, id image.Identity, o image.Options) (w *image.Writer, release func() error, err error) {
	release = func() error { return nil }
	if w, err = create(dir, id, o); err != nil || inc.base == 0 {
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
