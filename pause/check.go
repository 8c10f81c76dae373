package pause

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/internal/state/fdkind"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/process"
)

// checkBack looks for obstacles to a rollback before anything is changed, and adds the ranks that cause
// them to lost. Every error is a *Refusal, because the processes are untouched.
func (rb *podRollback) checkBack(ctx context.Context) error {
	err := fdtable.Check(rb.epoch(), rb.group.PIDs())
	if no := new(Refusal); err != nil && !errors.As(err, &no) {
		return errors.Join(err, &Refusal{Obstacles: []string{err.Error()}})
	}
	if err != nil {
		return err
	}
	if rb.checkProcesses(ctx); len(rb.lost.ranks) == 0 {
		checkMapped(rb.snap, rb.lost)
		checkUnmapped(rb.snap, rb.lost)
		rb.epoch().CheckPidfds(rb.lost.add)
	}
	if len(rb.lost.ranks) == 0 {
		err = rb.endAllAgain(ctx)
	}
	if len(rb.lost.ranks) == 0 {
		return nil
	}
	no := &Refusal{}
	for _, why := range rb.lost.errs {
		no.Obstacles = append(no.Obstacles, why.Error())
	}
	return errors.Join(rb.lost.err(), no, err)
}

// checkProcesses finds the processes of the epoch that have ended, lost their terminal, or made another
// irreversible change since then.
func (rb *podRollback) checkProcesses(ctx context.Context) {
	var wg sync.WaitGroup
	for _, c := range rb.snap.procs {
		q := rb.group.Known(c.pid)
		if q == nil || q.Frozen == nil {
			rb.lost.add(c.rank, fmt.Errorf("process %d has ended since the checkpoint: %w", c.pid, kernel.ErrGone))
			continue
		}
		wg.Go(func() {
			err := process.CheckBack(ctx, q.Frozen, &c.image)
			if err == nil {
				err = fdtable.KeepsTerminal(c.pid, &c.image)
			}
			if err != nil {
				rb.lost.add(c.rank, fmt.Errorf("process %d: %w", c.pid, err))
			}
		})
	}
	wg.Wait()
}

// checkMapped finds nameless files that were open and mapped at the epoch and that no process has open
// any more: a recreated file would not be the mapped one.
func checkMapped(snap *snapshot, lost *losses) {
	var open map[fdkind.FileKey]bool // looked up when it is needed
	for _, c := range snap.procs {
		for _, fd := range c.image.FDs {
			id := snap.descs[fd.Desc-1].Object
			if id == 0 {
				continue
			}
			o := snap.objects[id-1]
			if o.Kind != image.ObjectMemfd && o.Kind != image.ObjectDeleted {
				continue
			}
			if now, err := fdtable.LeadsTo(c.pid, fd.Num); err == nil && now == o.key || !snap.maps(id) { // openNow reports the error
				continue
			}
			if open == nil {
				var err error
				if open, err = snap.openNow(); err != nil {
					lost.add(c.rank, err)
					return
				}
			}
			if !open[o.key] {
				lost.add(c.rank, fmt.Errorf("process %d has closed %s since the checkpoint, which has no name and is mapped", c.pid, o.label()))
				return
			}
		}
	}
}

// openNow returns the files that the processes of an epoch have open now.
func (s *snapshot) openNow() (map[fdkind.FileKey]bool, error) {
	open := map[fdkind.FileKey]bool{}
	for _, c := range s.procs {
		fds, err := proc.FDs(c.pid)
		for i := 0; err == nil && i < len(fds); i++ {
			var file fdkind.FileKey
			file, err = fdtable.LeadsTo(c.pid, fds[i])
			open[file] = true
		}
		if err != nil {
			return nil, fmt.Errorf("process %d: its descriptors cannot be read: %w", c.pid, err)
		}
	}
	return open, nil
}

// endAllAgain recreates the zombies of the epoch that have been reaped since; only trying shows whether
// that is permitted. If it fails for a rank, the rank is lost and all new zombies are reaped again. The
// returned error is from that reaping.
func (rb *podRollback) endAllAgain(ctx context.Context) (err error) {
	var undo []func(context.Context) error
	for _, c := range rb.snap.procs {
		forget, why := endAgain(ctx, rb.group.Known(c.pid), c.image.Zombies)
		undo = append(undo, forget)
		if why == nil {
			continue
		}
		rb.lost.add(c.rank, fmt.Errorf("process %d has waited for a child since: %w", c.pid, why))
		for _, fn := range undo {
			err = errors.Join(err, fn(context.WithoutCancel(ctx)))
		}
		return err
	}
	return nil
}
