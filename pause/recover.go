package pause

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/rollback"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/socket"
)

// Load puts the anonymous memory of stopped ranks back to the epoch, which is most of the work of a
// Rollback and needs no file. A recovery calls it while it waits for the fence. Only Rollback may
// follow; it does whatever Load has left undone, even after an error. covered reports which files are
// about to be restored: they must not be opened for writing meanwhile.
//
// Expected errors: ErrOrder; those of Rollback, which will meet them again if they persist.
func (p *Pod) Load(ctx context.Context, epoch job.Epoch, covered func(path string) bool) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state.Phase != Stopped {
		return fmt.Errorf("pause: load in phase %s: %w", p.state.Phase, ErrOrder)
	}
	snap := p.committed
	if snap == nil {
		return nil
	}
	if snap.loaded = nil; snap.whole && snap.epoch == epoch {
		snap.loaded, err = p.newRollback().Load(ctx, covered)
	}
	return err
}

func (p *Pod) newRollback() *rollback.Rollback {
	return rollback.New(p.committed.Snapshot, p.pool, p.files, p.cfg.rollbackOptions())
}

// rollback puts all processes back to the committed epoch.
func (p *Pod) rollback(ctx context.Context, a args, r *Report) (err error) {
	snap := p.committed
	if snap == nil || !snap.whole {
		return ErrUnknownEpoch
	}
	ahead := snap.loaded
	snap.loaded = nil
	if err := p.endRecovery(); err != nil { // of a recovery that failed half-way
		return err
	}
	rb := p.newRollback()
	if r.LostRanks, err = rb.Clear(ctx); err != nil {
		return err
	}
	if err := p.look(ctx, &tree.Obstacles{}); err != nil { // obstacles are ignored: the rollback discards their cause
		return err
	}
	connections := func() (_ *socket.Restored, err error) {
		if p.cfg.Streams != nil && snap.Record != nil {
			p.back, err = p.cfg.Streams.Restore(ctx, snap.Record, p.sockets, a.generation)
			p.sockets = nil // Restored closes it
		}
		return p.back, err
	}
	done, err := rb.Run(ctx, p.inventory, ahead, connections, r.TimesMS)
	r.Bytes, r.Notes, r.LostRanks = done.Bytes, done.Notes, done.Lost
	r.Identities, r.Times = snap.Shared.Identities, snap.Shared.Times
	return err
}

// release resumes the connections and then the ranks.
func (p *Pod) release(ctx context.Context, r *Report) error {
	begin := time.Now()
	if p.back != nil {
		if err := p.back.Release(ctx); err != nil {
			return err
		}
	}
	r.TimesMS["refill"] = timing.MS(time.Since(begin))
	return errors.Join(p.endRecovery(), p.endStall(ctx))
}

// endRecovery closes our duplicates of the sockets.
func (p *Pod) endRecovery() error {
	var err error
	if p.back != nil {
		err = p.back.Close()
		p.back = nil
	}
	return errors.Join(err, p.closeInventory())
}
