package lamd

import (
	"context"
	"encoding/json"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// perform carries out a request that came through the tree (package relay), as the
// node API does with those that come directly.
func (d *Daemon) perform(ctx context.Context, kind nodeapi.Kind, id job.PodID, body json.RawMessage) (any, error) {
	switch kind {
	case nodeapi.Phase:
		var in podapi.PhaseRequest
		if err := json.Unmarshal(body, &in); err != nil {
			return nil, apierror.New(apierror.Malformed, "phase: %w", err)
		}
		reply, err := d.node.Phase(ctx, id, in)
		if reply == nil {
			return nil, err
		}
		return reply, err
	case nodeapi.Start:
		return carryOut(ctx, body, d.node.Start)
	case nodeapi.Kill:
		return carryOut(ctx, body, d.node.Kill)
	case nodeapi.Seal:
		return carryOut(ctx, body, d.images.Seal)
	case nodeapi.Copy:
		var in nodeapi.CopyRequest
		if err := json.Unmarshal(body, &in); err != nil {
			return nil, apierror.New(apierror.Malformed, "copy: %w", err)
		}
		return orNothing(d.images.Copy(ctx, in))
	case nodeapi.Met:
		return carryOut(ctx, body, func(_ context.Context, x nodeapi.Exchange) error { return d.node.Met(id, x) })
	case nodeapi.CPU:
		return orNothing(d.node.CPUTime(ctx, id.Job))
	case nodeapi.Barriers:
		return orNothing(d.node.Barriers(ctx, id))
	}
	return nil, apierror.New(apierror.Malformed, "part of kind %q", kind)
}

// carryOut carries out a request whose answer is empty.
func carryOut[T any](ctx context.Context, body json.RawMessage, do func(context.Context, T) error) (any, error) {
	var in T
	if err := json.Unmarshal(body, &in); err != nil {
		return nil, apierror.New(apierror.Malformed, "malformed: %w", err)
	}
	return orNothing(struct{}{}, do(ctx, in))
}

// orNothing drops the reply of a request that failed.
func orNothing[T any](reply T, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return reply, nil
}
