package pause

import (
	"context"
	"runtime"
	"time"

	"github.com/rs/zerolog"
)

// brake keeps the ranks of a job from running out of memory while an image is written from a frozen
// copy of them: each page that they write meanwhile exists twice. When little memory is left, they are
// paused until the image has caught up.
type brake struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when the ranks are not held any more
}

const (
	brakeEvery = 10 * time.Millisecond  // how often a brake polls
	brakeLate  = 100 * time.Millisecond // how long a look and the stop may take on a busy machine
	brakeLeast = 64 << 20               // bytes that it keeps free; writing needs some of them
	doubling   = 4 << 30                // bytes a second of which a thread can make second versions
)

// startBrake polls stand in the background; the first answer is carried out before it returns. hold is
// Config.Hold.
func startBrake(hold func(context.Context, bool) error, stand func(standing bool) bool, log zerolog.Logger) *brake {
	ctx, cancel := context.WithCancel(context.Background())
	b := &brake{cancel: cancel, done: make(chan struct{})}
	standing := false
	look := func() {
		if stand(standing) == standing {
			return
		}
		standing = !standing
		log.Info().Bool("standing", standing).Msg("memory is short while an image is written")
		if err := hold(ctx, standing); err != nil {
			log.Warn().Err(err).Msg("ranks not held, or not let go")
			standing = true // an order that failed may have arrived
		}
	}
	look()
	go func() { // ends with release
		defer close(b.done)
		t := time.NewTicker(brakeEvery)
		defer t.Stop()
		for ctx.Err() == nil {
			select {
			case <-t.C:
				look()
			case <-ctx.Done():
			}
		}
		for standing && hold(context.Background(), false) != nil { // nothing else resumes them
			<-t.C
		}
	}()
	return b
}

// startBrake starts a brake if the tentative epoch is lean, or is written from forked copies. The ranks
// are still frozen, so those that have no room to run do not begin to. The end of the Write ends the
// brake, so an epoch that is written already gets none.
func (p *Pod) startBrake() {
	snap := p.tentative
	if p.cfg.Hold == nil || p.state.Written || snap.brake != nil {
		return
	}
	var sources []*source
	for _, c := range snap.contents() {
		if src, ok := c.(*source); ok {
			sources = append(sources, src)
		}
	}
	if !snap.lean && len(sources) == 0 {
		return
	}
	pids := p.group.pids()
	threads := min(max(1, p.group.threads), runtime.NumCPU(), growers)
	s := squeeze{begin: p.group.available(pids...), burst: int64(float64(threads) * doubling * brakeLate.Seconds())}
	lingers := p.mustStand() // they count as held then, and get their SIGCONT after they are thawed
	snap.brake = startBrake(p.cfg.Hold, func(standing bool) bool {
		var forked int64
		for _, src := range sources {
			forked += src.forked.Load()
		}
		return lingers || s.stand(standing, p.group.available(pids...), forked)
	}, p.cfg.Log)
}

// release stops the brake and resumes the ranks. b may be nil.
func (b *brake) release() {
	if b != nil {
		b.cancel()
		<-b.done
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
