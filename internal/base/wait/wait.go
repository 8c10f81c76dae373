// Package wait has sleeps and polling loops that end with a context.
package wait

import (
	"context"
	"iter"
	"time"
)

// For receives from c. It returns false if ctx ends first.
func For[T any](ctx context.Context, c <-chan T) bool {
	select {
	case <-ctx.Done():
		return false
	case <-c:
		return true
	}
}

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool { return For(ctx, time.After(d)) }

// Ticks yields once per period, as a time.Ticker does, until ctx ends.
func Ticks(ctx context.Context, period time.Duration) iter.Seq[struct{}] {
	return func(yield func(struct{}) bool) {
		for tick := time.Tick(period); For(ctx, tick) && yield(struct{}{}); {
		}
	}
}

// Closed reports, without blocking, whether c is closed. Nothing may be sent on c.
func Closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
