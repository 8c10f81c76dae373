package wait

import (
	"context"
	"iter"
	"time"
)

// UntilTick returns the time until the wall clock reaches the next multiple of period: more than 0, and at most
// period. A Go timer wakes several threads, so loops that run for a job's whole life share their wake-ups this
// way, with periods that are multiples of each other. On nodes with synchronised clocks they also interrupt all
// ranks at the same moment. Setting the clock shortens one wait, and never lengthens any.
func UntilTick(period time.Duration) time.Duration {
	return period - time.Duration(time.Now().UnixNano())%period
}

// AlignedTicks is like Ticks, but yields at the times of UntilTick. Ticks that pass during the loop's body are dropped.
func AlignedTicks(ctx context.Context, period time.Duration) iter.Seq[struct{}] {
	return func(yield func(struct{}) bool) {
		for Sleep(ctx, UntilTick(period)) && yield(struct{}{}) {
		}
	}
}
