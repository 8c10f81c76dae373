package images

import (
	"context"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// Acked returns how much of a job's output had been read at its newest epoch; nothing when no image can
// tell. The images are in the shared directory dir, or in the stores if that is "".
func (s *Stores) Acked(ctx context.Context, j *scheduler.Job, dir string) control.Cursor {
	acked := func(n image.StdioCount) int64 { return n.Bytes - n.Unread }
	if dir == "" {
		return offsets(s.ask(ctx, j.ID), *j.Newest(), acked)
	}
	owner := nodeapi.Owner{UID: j.Spec.UID, GID: j.Spec.GID, Groups: j.Spec.Groups}
	out, err := s.do(ctx, s.Nodes(), claimMax, nodeapi.SharedRequest{Op: nodeapi.SharedLook, Dir: dir, Owner: owner})
	if err != nil {
		s.Log.Warn().Err(err).Msg("unread output not known")
	}
	return offsets(map[job.NodeID][]nodeapi.HeldEpoch{job.NodeID(dir): out.Held}, *j.Newest(), acked)
}
