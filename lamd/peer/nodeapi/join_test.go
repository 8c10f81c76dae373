package nodeapi

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/test/faketime"
)

func TestRepetitionJoinsTheWork(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var j Joined[int, int]
		var begun, cancelled atomic.Int32
		try := func(in int) (int, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return j.Do(ctx, in, func(ctx context.Context, in int) (int, error) {
				if begun.Add(1); !wait.Sleep(ctx, 150*time.Second) {
					cancelled.Add(1)
				}
				return 2 * in, nil
			})
		}
		for range 2 {
			if _, err := try(21); apierror.CodeOf(err) != apierror.Unavailable {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		if out, err := try(21); out != 42 || err != nil || begun.Load() != 1 || cancelled.Load() != 0 {
			t.Fatalf("%d, %v; begun %d times", out, err, begun.Load())
		}
		_, _ = try(21)
		time.Sleep(2 * rejoinMax)
		j.mu.Lock()
		defer j.mu.Unlock()
		if begun.Load() != 2 || cancelled.Load() != 1 || len(j.under) > 0 {
			t.Errorf("work that nobody waits for: begun %d, cancelled %d, %d left", begun.Load(), cancelled.Load(), len(j.under))
		}
	})
}
