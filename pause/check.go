package pause

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process"
)

// checkBack finds what keeps the pod from going back, before the first change; lost gets the
// ranks that are the cause. Every error is a *Refusal, as the processes are as they were.
func (p *Pod) checkBack(ctx context.Context, snap *snapshot, lost *losses) error {
	err := errors.Join(p.checkLocks(snap), p.checkFiles(snap))
	if no := new(Refusal); err != nil && !errors.As(err, &no) {
		return errors.Join(err, &Refusal{Obstacles: []string{err.Error()}})
	}
	if err != nil {
		return err
	}
	if p.checkProcesses(ctx, snap, lost); len(lost.ranks) == 0 {
		err = p.endAllAgain(ctx, snap, lost)
	}
	if len(lost.ranks) == 0 {
		return nil
	}
	no := &Refusal{}
	for _, why := range lost.errs {
		no.Obstacles = append(no.Obstacles, why.Error())
	}
	return errors.Join(lost.err(), no, err)
}

// checkProcesses finds the processes of the epoch that have ended, lost their terminal, or
// done something else for good since.
func (p *Pod) checkProcesses(ctx context.Context, snap *snapshot, lost *losses) {
	var wg sync.WaitGroup
	for _, c := range snap.procs {
		q := p.group.procs[c.pid]
		if q == nil || q.frozen == nil {
			lost.add(c.rank, fmt.Errorf("process %d has ended: %w", c.pid, kernel.ErrGone))
			continue
		}
		wg.Go(func() {
			err := process.CheckBack(ctx, q.frozen, &c.image)
			if err == nil {
				err = c.keepsTerminal()
			}
			if err != nil {
				lost.add(c.rank, fmt.Errorf("process %d: %w", c.pid, err))
			}
		})
	}
	wg.Wait()
}

// endAllAgain makes the zombies of the epoch anew that were reaped since: whether that is
// permitted shows only when it is tried. If a rank is lost by that, all are reaped again, and
// the error is of that.
func (p *Pod) endAllAgain(ctx context.Context, snap *snapshot, lost *losses) (err error) {
	var undo []func(context.Context) error
	for _, c := range snap.procs {
		forget, why := p.group.procs[c.pid].endAgain(ctx, c.image.Zombies)
		undo = append(undo, forget)
		if why == nil {
			continue
		}
		lost.add(c.rank, fmt.Errorf("process %d has waited for a child since: %w", c.pid, why))
		for _, fn := range undo {
			err = errors.Join(err, fn(context.WithoutCancel(ctx)))
		}
		return err
	}
	return nil
}
