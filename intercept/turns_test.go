package intercept

import (
	"testing"
	"time"

	"github.com/lampause/lampause/test/faketime"
)

// A worker keeps the turn for as long as its answers are quick; else the next one gets it, at
// any time, also after a quiet hour.
func TestTurns(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		turns := newTurns()
		go turns.watch()
		defer func() {
			time.Sleep(time.Second) // until it is quiet
			close(turns.wake)
		}()
		turns.take()
		for _, pause := range []time.Duration{0, patience / 2, 10 * patience, time.Hour} {
			for range 100 {
				call := turns.received()
				time.Sleep(patience / 2)
				if !turns.answered(call) {
					t.Fatal("lost the turn by a quick answer")
				}
				time.Sleep(pause)
			}
			slow := turns.received()
			start := time.Now()
			turns.take()
			if waited := time.Since(start); waited > 2*patience {
				t.Errorf("the next worker waited %v", waited)
			}
			next := turns.received()
			if turns.answered(slow) {
				t.Error("two workers have the turn")
			}
			if !turns.answered(next) {
				t.Error("the next worker lost the turn")
			}
		}
	})
}
