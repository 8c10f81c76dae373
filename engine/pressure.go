package engine

import (
	"context"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/pause"
)

// sharedTick is the period of the leases.
const sharedTick = 200 * time.Millisecond

// reliever frees the buffers of a pod when its ranks need the memory.
type reliever struct {
	pod  *pause.Pod
	look chan struct{} // capacity 1: lookNow was called
}

// newReliever returns the reliever of pod. Call run.
func newReliever(pod *pause.Pod) *reliever { return &reliever{pod, make(chan struct{}, 1)} }

// lookNow has run check at once whether memory is short. Call it when a stall has ended, well or not: there are new copies, so
// the time that run planned to wait may be too long.
func (r *reliever) lookNow() {
	select {
	case r.look <- struct{}{}:
	default: // asked for already
	}
}

// relieve checks once, and returns when to check again.
func (r *reliever) relieve() time.Duration {
	again := r.pod.Relieve()
	if again >= sharedTick { // so that the node's other loops share the wake-up
		return wait.UntilTick(again.Truncate(sharedTick))
	}
	return again
}

// run watches the free memory from the first lookNow until ctx ends.
func (r *reliever) run(ctx context.Context) {
	for next := (<-chan time.Time)(nil); ; next = time.After(r.relieve()) {
		select {
		case <-ctx.Done():
			return
		case <-r.look:
		case <-next:
		}
	}
}
