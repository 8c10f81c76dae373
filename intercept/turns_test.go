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
		turns := newTurns(func() { t.Error("a worker was started, although one is idle") })
		go turns.watch()
		defer func() {
			time.Sleep(time.Second) // until it is quiet
			close(turns.wake)
		}()
		turns.take()
		turns.caller.Store(1)
		for _, pause := range []time.Duration{0, patience / 2, 10 * patience, time.Hour} {
			for range 100 {
				call := turns.received(1, nil)
				time.Sleep(patience / 2)
				if !turns.answered(call, 0) {
					t.Fatal("lost the turn by a quick answer")
				}
				time.Sleep(pause)
			}
			slow := turns.received(1, nil)
			start := time.Now()
			turns.take()
			if waited := time.Since(start); waited > 2*patience {
				t.Errorf("the next worker waited %v", waited)
			}
			next := turns.received(1, nil)
			if turns.answered(slow, 0) {
				t.Error("two workers have the turn")
			}
			if !turns.answered(next, 0) {
				t.Error("the next worker lost the turn")
			}
		}
	})
}

// Threads whose calls are slow, or queue up, each get a worker at once. Beyond mostEager that takes patience.
func TestTurnsOfSeveralCallers(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		hired, queued := 0, false
		turns := newTurns(func() { hired++ })
		go turns.watch()
		defer func() {
			time.Sleep(time.Second) // until it is quiet
			close(turns.wake)
		}()
		receive := func(tid int) uint64 { return turns.received(uint32(tid), func() bool { return queued }) }
		turns.take()
		if !turns.answered(receive(1), 0) || !turns.answered(receive(2), 2*slowAnswer) {
			t.Fatal("lost the turn although nobody waited")
		}
		if turns.answered(receive(1), 0) {
			t.Error("kept the turn after a slow answer")
		}
		turns.take()
		turns.slow.Store(0)
		start := time.Now()
		for tid := range mostEager - 1 {
			queued = true
			receive(3 + tid)
			turns.take()
		}
		if waited := time.Since(start); waited > 0 || hired != mostEager-firstWorkers {
			t.Errorf("callers waited %v for %d further workers", waited, hired)
		}
		last := receive(1)
		turns.take()
		if waited := time.Since(start); waited < patience || turns.answered(last, 0) {
			t.Errorf("a worker beyond the limit came after %v", waited)
		}
	})
}
