package bench

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// ErrNoRecovery says that a job ended before it could recover from the loss of a node.
var ErrNoRecovery = errors.New("ended without a recovery")

// Loss is the loss of a node, and a job's recovery from it.
type Loss struct {
	Node job.NodeID         // set once it may be off, also with an error: the caller revives it
	Done time.Time          // when the ranks ran again, by the leader's clock
	Bill map[string]float64 // milliseconds by phase, as for PauseMS
}

// LoseNode powers off the node that choose picks among those of a job, and waits for the recovery.
// On a local cluster powerOff may be Cluster.Fail.
//
// Expected errors: ErrNoRecovery; those of powerOff and AwaitEvent.
func (c *Cluster) LoseNode(
	ctx context.Context, id job.ID, choose func([]job.PodPlacement) job.NodeID, powerOff func(context.Context, job.NodeID) error,
) (l Loss, err error) {
	after, err := c.LastEvent(ctx) // before the state is read, or the job could end unseen
	if err != nil {
		return l, err
	}
	d, err := c.client.Job(ctx, id)
	if err != nil {
		return l, err
	}
	if d.State.Final() {
		return l, fmt.Errorf("bench: job %v %w: %s", id, ErrNoRecovery, d.Reason)
	}
	l.Node = choose(d.Placement)
	if err := powerOff(ctx, l.Node); err != nil {
		return l, err
	}
	e, err := c.recovered(ctx, id, after)
	if err != nil {
		return l, fmt.Errorf("%s was lost: %w", l.Node, err)
	}
	l.Done, l.Bill = e.Time, phases(e)
	return l, nil
}

// AwaitRecovery waits for the end of the first recovery of a job after event number after.
//
// Expected errors: ErrNoRecovery; those of AwaitEvent.
func (c *Cluster) AwaitRecovery(ctx context.Context, id job.ID, after uint64) error {
	_, err := c.recovered(ctx, id, after)
	return err
}

func (c *Cluster) recovered(ctx context.Context, id job.ID, after uint64) (control.Event, error) {
	e, err := c.AwaitEvent(ctx, after, func(e control.Event) bool {
		return e.Job == id && (e.Event == "recovery.done" || e.Event == "job.ended")
	})
	if err == nil && e.Event == "job.ended" {
		err = fmt.Errorf("bench: job %v %w: %v", id, ErrNoRecovery, e.Data["reason"])
	}
	return e, err
}

// phases returns the durations that an event reports as PHASE_ms.
func phases(e control.Event) map[string]float64 {
	all := map[string]float64{}
	for key, v := range e.Data {
		if ms, ok := v.(float64); ok && strings.HasSuffix(key, "_ms") {
			all[strings.TrimSuffix(key, "_ms")] = ms
		}
	}
	return all
}
