package snapshot

import (
	"context"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/placement"
)

// notePlacement records the NUMA nodes of a process that is captured.
func notePlacement(ctx context.Context, q *tree.Process, c *Process) error {
	return placement.Record(ctx, q.Frozen, &c.Image, func() []kernel.Range {
		return kernel.Joined(slices.Concat(c.Pages.Bulk().Present, c.Pages.Ranges())) // a still epoch has its bulk apart
	})
}

// noteObjectPlacement records the NUMA nodes of shared memory, whose contents are kept.
func (s *Snapshot) noteObjectPlacement() {
	var procs []placement.Process
	for _, c := range s.Procs {
		procs = append(procs, placement.Process{PID: c.PID, Image: &c.Image})
	}
	found := placement.RecordObjects(procs, func(id int) []kernel.Range {
		if o := s.Objects[id-1]; o.Kind != image.ObjectMapped {
			return kernel.Joined(o.Pages.Ranges())
		}
		return nil
	})
	for id, p := range found {
		s.Objects[id-1].Placement = p
	}
}
