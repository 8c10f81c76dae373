package nodes

import (
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// FailNode implements carry.NodeFailer.
func (r *nodesProgram) FailNode(ctx context.Context) error {
	w := r.begun.Load()
	if w == nil {
		return errors.New("the program has not begun")
	}
	before, err := r.client.Job(ctx, w.ID)
	if err != nil {
		return err
	}
	if err := r.cluster.FailLast(); err != nil {
		return err
	}
	for wait.Sleep(ctx, postponeBy) {
		switch now, err := r.client.Job(ctx, w.ID); {
		case err != nil: // the lost node may have been the leader
		case now.State.Final():
			return fmt.Errorf("it has not recovered: %s", now.Reason)
		case now.Incarnation > before.Incarnation && now.State == job.Running:
			return nil
		}
	}
	return errors.New("its run has ended before it recovered")
}
