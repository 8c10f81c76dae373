package pause

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
)

// loaded is the memory that Load has restored ahead of the rollback.
type loaded struct {
	snap   *snapshot
	ranges map[int][]kernel.Range // by pid
}

// Load puts the anonymous memory of stopped ranks back to the epoch, which is most of the work of a
// Rollback and needs no file. A recovery calls it while it waits for the fence. Only Rollback may
// follow; it does whatever Load has left undone, even after an error. covered reports which files are
// about to be restored: they must not be opened for writing meanwhile.
//
// Expected errors: ErrOrder; those of Rollback, which will meet them again if they persist.
func (p *Pod) Load(ctx context.Context, epoch job.Epoch, covered func(path string) bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state.Phase != Stopped {
		return fmt.Errorf("pause: load in phase %s: %w", p.state.Phase, ErrOrder)
	}
	snap := p.committed
	p.loaded = loaded{}
	// A process forked after the epoch may share memory with its parent and write to it when it ends.
	if snap == nil || !snap.whole || snap.epoch != epoch || len(p.group.List()) != len(snap.procs) {
		return nil
	}
	rb := p.newRollback(snap)
	if rb.checkProcesses(ctx); len(rb.lost.ranks) > 0 {
		return rb.lost.err()
	}
	for _, c := range snap.procs {
		// Shared memory that one process must map again may survive only in a mapping that another must drop.
		list, err := process.Unmapped(c.pid, &c.image)
		if err != nil || slices.ContainsFunc(list, func(m image.Mapping) bool { return m.Object != 0 }) {
			return err
		}
	}
	rb.plan(nil)
	each(rb.jobs, rb.lost, func(j *processRollback) error {
		if j.c.image.SharesFile(covered) {
			return nil
		}
		j.ahead = true
		return errors.Join(j.layout(ctx), j.waitPages())
	})
	p.loaded = loaded{snap: snap, ranges: map[int][]kernel.Range{}}
	for _, j := range rb.jobs {
		if !rb.lost.has(j.c.rank) {
			p.loaded.ranges[j.c.pid] = j.written
		}
	}
	return rb.lost.err()
}

// withoutFile lists the private mappings of p that have no file. Pages of file mappings may lie beyond
// the current end of the file, or be dropped when the file is truncated.
func withoutFile(p *image.Process) []kernel.Range {
	var out []kernel.Range
	for i := range p.Maps {
		if m := &p.Maps[i]; process.IsPrivate(m) && m.File == nil && m.Gone == nil && m.Object == 0 {
			out = append(out, kernel.Range{Start: m.Start, End: m.End})
		}
	}
	return out
}
