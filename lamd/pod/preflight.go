package pod

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/lampause/lampause/engine/trial"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/pod/engine"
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
	defer s.consent.Continue()
	s.procs.Holds.Freezing()
	if !s.lease.Valid() {
		return nil, launch.ErrUnleased
	}
	s.shield.Update() // as before a checkpoint
	return s.engine.Preflight(ctx)
}

// checkImage refuses an image that could not be restored. With --preflight the first one is rebuilt on trial.
func (s *supervisor) checkImage(ctx context.Context, e job.Epoch, w *job.Written) error {
	err := s.engine.Check(ctx, e, func(blob []byte) error {
		_, err := decodeExtra(blob)
		return err
	})
	if err != nil || !s.spec.Spec.Preflight || s.kept.Load() != nil {
		return err
	}
	self, _ := s.net.ForInit()
	err = engine.Trial(ctx, w.Dir, s.owner.UID, s.owner.GID, s.spec.Polled, self.Self)
	s.log.Info().Err(err).Uint64("epoch", uint64(e)).Msg("trial restore")
	if errors.Is(err, trial.ErrSkipped) {
		w.Stay.Notes = append(slices.Clip(w.Stay.Notes), err.Error())
		return nil
	}
	return err
}
