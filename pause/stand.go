package pause

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/process/ptrace"
)

// The ranks of a job linger when they are frozen although the pod was resumed: the image of a job needs
// the marks that Resume brings, so it cannot be written before. They linger if the buffer has no room for
// all that changed, until the image has read the rest. Any other step ends it.
//
// SIGSTOP would not do: anybody may send SIGCONT.

// mustStand reports whether the tentative epoch has memory that is nowhere but in the frozen processes.
func (p *Pod) mustStand() bool {
	return p.tentative != nil && p.tentative.Memory.Held() != "" && !p.state.Written
}

func (p *Pod) lingers() bool { return !p.lingering.IsZero() }

// linger is endStall for ranks that stay frozen.
func (p *Pod) linger() error {
	p.lingering = time.Now()
	return p.closeInventory()
}

// endLinger resumes ranks that linger.
func (p *Pod) endLinger(ctx context.Context) error {
	if !p.lingers() {
		return nil
	}
	return p.endStall(ctx)
}

// resumeRead resumes ranks that linger for snap, whose image has read all that it needs of them.
func (p *Pod) resumeRead(ctx context.Context, snap *keptEpoch) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.tentative != snap {
		return nil // it was given up, which the Write reports
	}
	died := p.tree.CheckAlive()
	if err := p.endLinger(ctx); err != nil {
		return fmt.Errorf("resume the ranks: %w", err)
	}
	return died
}

// stopWaiting lets the ranks go on for good if no image of snap is coming: its Write has failed or was
// cancelled, or none has begun. The Abandon that should follow may be lost, or wait for the disk.
func (p *Pod) stopWaiting(snap *keptEpoch, failed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.tentative != snap || snap.still || p.state.Written || !failed && len(snap.writes) > 0 || !p.lingers() {
		return
	}
	snap.Memory.LetGo(true)
	if err := p.endLinger(context.Background()); err != nil {
		p.cfg.Log.Warn().Err(err).Msg("ranks not let go")
	}
}

// afterLinger returns the actions of a step, with what ends a linger. The forks go first, so that the
// ranks have room. Stop takes the ranks over as they are.
func (p *Pod) afterLinger(e Event, acts []Action) []Action {
	switch {
	case !p.lingers() || len(acts) == 0 || e.Op == podapi.OpResume:
		return acts
	case e.Op == podapi.OpStop:
		p.lingering = time.Time{}
		p.tentative.Memory.LetGo(false)
		return acts
	}
	return slices.Insert(acts, slices.Index(acts, ActDropTentative)+1, ActThaw)
}

// lingered is called when the ranks are thawed.
func (p *Pod) lingered() {
	if !p.lingers() {
		return
	}
	stood := time.Since(p.lingering)
	p.lingering = time.Time{}
	p.cfg.Log.Info().Float64("stood_ms", timing.MS(stood)).Msg("the ranks waited for their image")
	p.cfg.Lingered(stood)
}

// BetweenSteps calls do while no step of p is under way. do may freeze processes that p does not hold, and thaws them.
func (p *Pod) BetweenSteps(do func(freeze func(ctx context.Context, pids []int) (frozen []*ptrace.Frozen, hung []int)) error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return do(p.tree.FreezeEach)
}
