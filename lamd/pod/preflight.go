package pod

import (
	"context"
	"errors"
	"net/http"

	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/engine/trial"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/lamd/pod/launch"
)

// postPreflight lists the obstacles to a checkpoint. An op of the leader interrupts it.
func (s *supervisor) postPreflight(w http.ResponseWriter, r *http.Request) {
	var h podapi.Header
	if !decode(w, r, &h) || s.stale(w, h) {
		return
	}
	ctx, cancel := progress.WithTimeout(r.Context(), podapi.PreflightMax)
	defer cancel()
	var found []string
	busy := true
	err := s.phases.Idle(ctx, func(ctx context.Context) (err error) {
		found, err = s.preflight(ctx)
		busy = err != nil && errors.Is(ctx.Err(), context.Canceled)
		return err
	})
	switch {
	case busy:
		apierror.Write(w, apierror.New(apierror.NotNow, "preflight: a checkpoint or a recovery is under way"))
	case errors.Is(err, podapi.ErrRetry):
		apierror.Write(w, apierror.New(apierror.NotNow, "preflight: %w", err))
	case err != nil:
		apierror.Write(w, apierror.New(apierror.Refused, "preflight: %w", err))
	default:
		answerJSON(w, found)
	}
}

// preflight freezes the ranks for a moment. Suspended ranks stay suspended.
func (s *supervisor) preflight(ctx context.Context) ([]string, error) {
	if err := s.closeWires(ctx); err != nil {
		return nil, err
	}
	defer s.callbacks.Continue()
	s.procs.Holds.Freezing()
	if !s.lease.Valid() {
		return nil, launch.ErrUnleased
	}
	s.shield.Update() // as before a checkpoint
	return s.engine.Preflight(ctx)
}

// planTrial returns the trial restore that --preflight asks for of the first image, or nil.
func (s *supervisor) planTrial() *trial.Request {
	if !s.spec.Spec.Preflight || s.kept.Load() != nil {
		return nil
	}
	self, _ := s.net.ForInit()
	return &trial.Request{Pod: &sandbox.Owner{UID: s.owner.UID, GID: s.owner.GID}, Hosted: self.Self}
}
