package pause

import (
	"context"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/memory"
)

// Relieve frees the buffers when memory is short, so that the ranks can use it. A rollback then
// reads the image of its epoch, and the next checkpoint copies more. If that is not enough, an
// epoch that is not written yet is given up: its Write fails with a *Refusal that can be retried.
// Between Stop and Rollback, the memory that the ranks will get back counts as taken.
//
// It returns when to call it again: the less memory is left, the sooner. Call it after Resume and after
// Stop as well.
func (p *Pod) Relieve() (again time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, free := range []func(){ // in the order of what the loss costs
		func() {}, // only the spares
		p.committed.unbuffer,
		func() {
			if p.state.Written {
				p.tentative.unbuffer()
			} else {
				p.giveWay()
			}
		},
	} {
		var crowds bool
		if crowds, again = p.crowds(); !crowds {
			break
		}
		free()
		p.pool.DropSpares()
	}
	return again
}

// crowds reports whether copies have to be freed now, and when to look again. p.mu is held.
func (p *Pod) crowds() (_ bool, again time.Duration) {
	if p.state.Phase.Stalled() || p.state.Phase == Torn { // copies may be under way
		return false, memory.IdlePoll
	}
	var forked int64
	if p.tentative != nil {
		forked = p.tentative.Memory.ForkedBytes()
	}
	return p.pool.Pressure(p.due(), forked)
}

// due returns how much private memory stopped ranks will have after their rollback.
func (p *Pod) due() int64 {
	snap := p.committed
	if p.state.Phase != Stopped || snap == nil {
		return 0
	}
	var then int64
	for _, c := range snap.Procs {
		then += c.Pages.Bytes()
	}
	return then
}

// giveWay gives up the tentative epoch, which is not written yet, and frees its copy at once, even if
// a Write is waiting for a disk.
func (p *Pod) giveWay() {
	snap := p.tentative
	cancelWrites := func() { // before the copy is wiped: see store
		for _, cancel := range snap.writes {
			cancel(gaveWay())
		}
	}
	if snap == nil || !snap.Memory.Wipe(cancelWrites) {
		return
	}
	snap.release()
	p.tentative = nil
	if err := p.endLinger(context.Background()); err != nil { // Abandon may have to wait for the disk
		p.cfg.Log.Warn().Err(err).Msg("ranks not let go")
	}
	p.thrift.gaveWay(snap.epoch)
	p.cfg.Log.Info().Uint64("epoch", uint64(snap.epoch)).Msg("the checkpoint is given up, as the ranks need the memory of its copy")
}

// gaveWay is the error of a Write whose epoch was given up for lack of memory.
func gaveWay() error {
	return &Refusal{Retry: true, Obstacles: []string{"the ranks needed the memory of their copy before it was written; the next try keeps no copy"}}
}

// thrift decides how many epochs go without a buffer after one was given up: twice as many each time, so that a
// program that grows again and again loses few checkpoints.
type thrift struct {
	last  job.Epoch // the latest that was given up
	spell int       // how many of those followed it
	left  int       // how many of them are still to be committed
}

// longestSpell is the most epochs without a buffer that follow one that was given up.
const longestSpell = 16

func (t *thrift) gaveWay(e job.Epoch) {
	t.last, t.spell = e, min(max(1, 2*t.spell), longestSpell)
	t.left = t.spell
}

func (t *thrift) committed() { t.left = max(0, t.left-1) }
