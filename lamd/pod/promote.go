package pod

import (
	"context"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/lamd/pod/mpi"
	"github.com/lampause/lampause/lamd/pod/record"
)

// promotes returns what selects the processes whose connections are promoted; nil for all.
func (s *supervisor) promotes() func(pid int) bool {
	if s.spec.Spec.PromoteMPIOnly {
		return mpi.LoadedBy
	}
	return nil
}

// watchConnections tells the leader of new connections that are worth a checkpoint, until ctx ends.
func (s *supervisor) watchConnections(ctx context.Context) error {
	if !s.spec.Spec.Promote || len(s.spec.Layout) < 2 {
		return nil
	}
	return mpi.WatchConnections(ctx, s.procs.Everybody, func() { s.events.Add(podapi.Event{Kind: record.Connected}) })
}
