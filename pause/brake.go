package pause

import (
	"context"
	"errors"
	"runtime"
	"time"
)

// brake keeps the ranks of a job from running out of memory while an image is written from a frozen
// copy of them: each page that they write meanwhile exists twice. When little memory is left, they
// linger until the image has caught up.
type brake struct {
	cancel  context.CancelFunc
	pids    []int
	sources []*source
	squeeze squeeze
}

const (
	brakeEvery = 10 * time.Millisecond  // how often a brake polls
	brakeLate  = 100 * time.Millisecond // how long a look and the freeze may take on a busy machine
	brakeLeast = 64 << 20               // bytes that it keeps free; writing needs some of them
	doubling   = 4 << 30                // bytes a second of which a thread can make second versions
)

// startBrake starts a brake if the tentative epoch is lean, or is written from forked copies, and
// reports whether the ranks have to stand from the start. The end of the Write ends the brake, so an
// epoch that is written already gets none. Precondition: the ranks are frozen.
func (p *Pod) startBrake() (stand bool) {
	snap := p.tentative
	if p.cfg.Lingered == nil || p.state.Written || snap.brake != nil {
		return false
	}
	b := &brake{pids: p.group.PIDs()}
	for _, c := range snap.contents() {
		if src, ok := c.(*source); ok {
			b.sources = append(b.sources, src)
		}
	}
	if !snap.lean && len(b.sources) == 0 {
		return false
	}
	threads := min(max(1, p.group.threads), runtime.NumCPU(), growers)
	b.squeeze = squeeze{begin: p.group.available(b.pids...), burst: int64(float64(threads) * doubling * brakeLate.Seconds())}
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
	return b.squeeze.stand(false, b.squeeze.begin, b.forked())
}

// applyBrake freezes or resumes the ranks. It holds those that stop even if others do not.
func (p *Pod) applyBrake(ctx context.Context, b *brake) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() != nil || p.state.Phase != Running {
		return
	}
	stand := b.squeeze.stand(p.lingers(), p.group.available(b.pids...), b.forked())
	var err error
	switch {
	case !stand:
		err = p.endLinger(ctx)
	case !p.lingers():
		err = errors.Join(p.group.FreezeEach(ctx), p.linger())
	}
	if err != nil {
		p.cfg.Log.Warn().Err(err).Msg("ranks not held, or not let go")
	}
}

// forked returns the bytes that the frozen copies still have.
func (b *brake) forked() (sum int64) {
	for _, src := range b.sources {
		sum += src.forked.Load()
	}
	return sum
}

// release stops the brake; it does not resume the ranks. b may be nil. Pod.mu is held.
func (b *brake) release() {
	if b != nil {
		b.cancel()
	}
}

// squeeze decides when the ranks are paused. All figures are bytes.
type squeeze struct {
	begin int64 // what was free at first
	burst int64 // what the ranks can write before a brake has stopped them
}

// stand says whether the ranks have to stand; forked is what the frozen copies still have. They run only
// while there is room for the second versions that they can make before the next look. As they may also
// grow, they stand when three quarters of what was free are used up. They go on at twice those margins.
func (s squeeze) stand(standing bool, available, forked int64) bool {
	times := int64(1)
	if standing {
		times = 2
	}
	return available < max(times*s.begin/4, times*brakeLeast+min(forked, times*s.burst))
}
