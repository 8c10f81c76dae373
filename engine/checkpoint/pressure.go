package checkpoint

import (
	"context"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/pause"
)

// sharedTick is the period of the leases.
const sharedTick = 200 * time.Millisecond

// Reliever frees the buffers of a pod when its ranks need the memory.
type Reliever struct {
	pod  *pause.Pod
	look chan struct{} // capacity 1: LookNow was called
}

// NewReliever returns the Reliever of pod. Call Run.
func NewReliever(pod *pause.Pod) *Reliever { return &Reliever{pod, make(chan struct{}, 1)} }

// LookNow has Run check at once whether memory is short. Call it when a stall has ended, well or not: there are new copies, so
// the time that Run planned to wait may be too long. r may be nil.
func (r *Reliever) LookNow() {
	if r == nil {
		return
	}
	select {
	case r.look <- struct{}{}:
	default: // asked for already
	}
}

// Relieve checks once, and returns when to check again.
func (r *Reliever) Relieve() time.Duration {
	again, _ := r.pod.Relieve(nil, 0) // never fails
	if again >= sharedTick {          // so that the node's other loops share the wake-up
		return wait.UntilTick(again.Truncate(sharedTick))
	}
	return again
}

// Run watches the free memory from the first LookNow until ctx ends.
func (r *Reliever) Run(ctx context.Context) {
	for next := (<-chan time.Time)(nil); ; next = time.After(r.Relieve()) {
		select {
		case <-ctx.Done():
			return
		case <-r.look:
		case <-next:
		}
	}
}
