package pause

import (
	"context"
	"slices"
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

// How often a brake polls, and the least memory that it keeps free.
const (
	brakeEvery = 10 * time.Millisecond
	brakeLeast = 64 << 20
)

// startBrake polls available in the background. hold is Config.Hold.
func startBrake(hold func(context.Context, bool) error, available func() int64, log zerolog.Logger) *brake {
	ctx, cancel := context.WithCancel(context.Background())
	b := &brake{cancel: cancel, done: make(chan struct{})}
	go func() { // ends with release
		defer close(b.done)
		t := time.NewTicker(brakeEvery)
		defer t.Stop()
		s := squeeze{begin: available()}
		for ctx.Err() == nil {
			was := s.standing
			if s.next(available()) != was {
				log.Info().Bool("standing", s.standing).Msg("memory is short while an image is written")
				if err := hold(ctx, s.standing); err != nil {
					log.Warn().Err(err).Msg("ranks not held, or not let go")
					s.standing = true // an order that failed may have arrived
				}
			}
			select {
			case <-t.C:
			case <-ctx.Done():
			}
		}
		for s.standing { // retry until it works: nothing else resumes them
			if err := hold(context.Background(), false); err == nil {
				return
			}
			<-t.C
		}
	}()
	return b
}

// startBrake starts a brake at the end of the stall if the tentative epoch is lean, or is written from
// forked copies. The end of the Write ends the brake, so an epoch that is written already gets none.
func (p *Pod) startBrake() {
	if p.cfg.Hold == nil || p.state.Written || !p.tentative.lean && !slices.ContainsFunc(p.tentative.contents(), isSource) {
		return
	}
	pids := p.group.pids()
	p.tentative.brake = startBrake(p.cfg.Hold, func() int64 { return p.group.available(pids...) }, p.cfg.Log)
}

// release stops the brake and resumes the ranks. b may be nil.
func (b *brake) release() {
	if b != nil {
		b.cancel()
		<-b.done
	}
}

// squeeze decides when the ranks are paused: from when three quarters of the initially free memory are
// used up until half of it is free again.
type squeeze struct {
	begin    int64
	standing bool
}

func (s *squeeze) next(available int64) bool {
	switch {
	case available < max(s.begin/4, brakeLeast):
		s.standing = true
	case available > max(s.begin/2, 2*brakeLeast):
		s.standing = false
	}
	return s.standing
}
