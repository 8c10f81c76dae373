package wait

import (
	"context"
	"testing"
	"time"

	"github.com/lampause/lampause/test/faketime"
)

func TestWaitsEndWithTheContext(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 45*time.Second)
		defer cancel()
		began := time.Now()
		if !Sleep(ctx, 10*time.Second) || Closed(ctx.Done()) {
			t.Error("the context ended early")
		}
		ticks := 0
		for range Ticks(ctx, 10*time.Second) {
			ticks++
			time.Sleep(4 * time.Second) // does not delay the next tick
		}
		if Sleep(ctx, time.Hour) || !Closed(ctx.Done()) || ticks != 3 || time.Since(began) != 45*time.Second {
			t.Errorf("%d ticks in %v", ticks, time.Since(began))
		}
	})
}
