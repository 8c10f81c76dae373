package pause

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/process/socket"
)

// args are what a step needs besides its event.
type args struct {
	peers      []socket.Mark
	generation uint64
	reader     *image.Reader
	record     *socket.Record
	stopped    bool // of a release
	held       bool // of a freeze
	still      bool // likewise
}

// do consults the state machine and performs its actions. A repeated step returns its earlier report.
func (p *Pod) do(ctx context.Context, e Event, a args) (*Report, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.state
	if e.Op == podapi.OpStop && at.Phase != Stopped && !p.tree.Holds() {
		at.Phase = Running // a step that let the ranks go failed afterwards: they run
	}
	next, acts, err := step(at, e)
	if err != nil {
		return nil, fmt.Errorf("pause: %w", err)
	}
	if len(acts) == 0 {
		if r := p.reports[e.Op]; r != nil {
			p.state = next
			return r, nil
		}
	}
	acts = p.afterLinger(e, acts)
	r := &Report{TimesMS: timing.Parts{}}
	var failed error
	for _, act := range acts {
		begin := time.Now()
		err := p.perform(ctx, act, e, a, r)
		r.TimesMS[string(act)] = timing.MS(time.Since(begin))
		if err == nil {
			continue
		}
		failed = errors.Join(failed, fmt.Errorf("pause: %s: %w", act, err))
		if e.Op != podapi.OpAbandon {
			return r, failed
		}
		// Whatever could be thawed is running, and the epoch is abandoned despite the error: otherwise the
		// pod could never begin another.
	}
	p.state = next
	if failed == nil {
		p.reports[e.Op] = r
	}
	return r, failed
}

// perform carries out one action. An action whose effect must survive the failure of a later action
// updates the state itself.
func (p *Pod) perform(ctx context.Context, act Action, e Event, a args, r *Report) error {
	p.tree.LeaveStopped = a.stopped
	defer func() { p.tree.LeaveStopped = false }()
	switch act {
	case ActFreeze:
		err := p.freeze(ctx, e, r)
		if err == nil && a.held {
			p.tentative.Memory.Hold("asked for")
		}
		if err == nil && a.still {
			p.tentative.still = true
			p.tentative.Memory.Still()
		}
		return err
	case ActThaw:
		return p.thaw(ctx, e, a, r)
	case ActCaptureSend:
		return p.captureSend(ctx, r)
	case ActCaptureRecv:
		return p.captureRecv(ctx, r)
	case ActRollback:
		return p.rollback(ctx, a, r)
	case ActRelease:
		return p.release(ctx, r)
	case ActAdopt:
		return p.adopt(ctx, a)
	case ActDropTentative:
		p.dropTentative()
	case ActCommit:
		p.commit()
	default:
		return fmt.Errorf("unknown action %q", act)
	}
	return nil
}
