package pause

import (
	"context"
	"errors"
	"time"
)

// brake keeps the ranks of a job from running out of memory while an image is written from a frozen
// copy of them: each page that they write meanwhile exists twice. When little memory is left, they
// linger until the image has caught up. Where they cannot, and a polled limit would end them with their forks, the
// epoch is given up.
type brake struct {
	cancel context.CancelFunc
	stand  func(standing bool) bool
}

const brakeEvery = 10 * time.Millisecond // how often a brake polls

// startBrake starts a brake if the tentative epoch is lean, or is written from forked copies, and
// reports whether the ranks have to stand from the start. The end of the Write ends the brake, so an
// epoch that is written already gets none. Precondition: the ranks are frozen.
func (p *Pod) startBrake() (stand bool) {
	snap := p.tentative
	if p.cfg.Lingered == nil && !p.cfg.Polled.IsSet() || p.state.Written || snap.brake != nil {
		return false
	}
	b := &brake{}
	if b.stand, stand = snap.Memory.Brake(); b.stand == nil {
		return false
	}
	ctx, cancel := context.WithCancel(context.Background())
	b.cancel, snap.brake = cancel, b
	go func() { // ends with release
		t := time.NewTicker(brakeEvery)
		defer t.Stop()
		for ctx.Err() == nil {
			select {
			case <-t.C:
				p.applyBrake(ctx, b)
			case <-ctx.Done():
			}
		}
	}()
	return stand
}

// applyBrake freezes or resumes the ranks. It holds those that stop even if others do not.
func (p *Pod) applyBrake(ctx context.Context, b *brake) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() != nil || p.state.Phase != Running {
		return
	}
	stand := b.stand(p.lingers())
	var err error
	switch {
	case !stand:
		err = p.endLinger(ctx)
	case p.cfg.Lingered == nil:
		p.dropForks()
	case !p.lingers():
		err = errors.Join(p.tree.FreezeEach(ctx), p.linger())
	}
	if err != nil {
		p.cfg.Log.Warn().Err(err).Msg("ranks not held, or not let go")
	}
}

// dropForks gives up the tentative epoch. The next ones are written while the ranks stand. p.mu is held.
func (p *Pod) dropForks() {
	snap := p.tentative
	for _, cancel := range snap.writes {
		cancel(gaveWay())
	}
	snap.brake.release()
	snap.Memory.LetGo(true)
	p.thrift.gaveWay(snap.epoch)
}

// release stops the brake; it does not resume the ranks. b may be nil. Pod.mu is held.
func (b *brake) release() {
	if b != nil {
		b.cancel()
	}
}
