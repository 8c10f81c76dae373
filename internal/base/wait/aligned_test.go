package wait

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/lampause/lampause/test/faketime"
)

// Loops that begin at different times wake together.
func TestAlignedTicks(t *testing.T) {
	for _, start := range []time.Duration{0, 1, 999 * time.Millisecond} {
		faketime.Test(t, func(t *testing.T) {
			began := time.Now() // a full second
			ctx, cancel := context.WithTimeout(t.Context(), 4500*time.Millisecond)
			defer cancel()
			time.Sleep(start)
			var got []time.Duration
			for range AlignedTicks(ctx, time.Second) {
				if got = append(got, time.Since(began)); len(got) == 2 {
					time.Sleep(1100 * time.Millisecond)
				}
			}
			if want := []time.Duration{time.Second, 2 * time.Second, 4 * time.Second}; !slices.Equal(got, want) {
				t.Errorf("from %v: ticks at %v, want %v", start, got, want)
			}
		})
	}
}
