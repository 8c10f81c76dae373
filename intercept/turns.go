package intercept

import (
	"sync/atomic"
	"time"
)

// turns decide which worker receives calls. A single worker receives and answers them, which is
// cheapest for the callers: each call would wake all waiting workers, and a handover takes longer
// than most answers. When an answer takes long, the next worker takes over receiving.
type turns struct {
	free  chan struct{} // holds a token while no worker has the turn
	state atomic.Uint64 // rises; odd while the worker whose turn it is answers
	awake atomic.Bool   // watch looks at the state
	wake  chan struct{}
}

func newTurns() *turns {
	t := &turns{free: make(chan struct{}, 1), wake: make(chan struct{}, 1)}
	t.free <- struct{}{}
	return t
}

// take waits for the turn.
func (t *turns) take() { <-t.free }

// received says that the worker whose turn it is begins to answer.
func (t *turns) received() (call uint64) {
	call = t.state.Add(1)
	if !t.awake.Load() && t.awake.CompareAndSwap(false, true) {
		t.wake <- struct{}{}
	}
	return call
}

// answered says that the worker is done, and reports whether it still has the turn.
func (t *turns) answered(call uint64) bool { return t.state.CompareAndSwap(call, call+1) }

// patience is how long an answer may take (at most twice as long) before another worker receives.
const patience = 10 * time.Millisecond

// watch passes the turn on when an answer takes long. It sleeps while there are no calls.
func (t *turns) watch() {
	for range t.wake {
		for last, quiet := uint64(0), false; !quiet; {
			time.Sleep(patience)
			now := t.state.Load()
			switch {
			case now != last:
			case now%2 == 1:
				if t.state.CompareAndSwap(now, now+1) {
					t.free <- struct{}{}
				}
			default:
				t.awake.Store(false)
				quiet = t.state.Load() == now || !t.awake.CompareAndSwap(false, true) // else a call came this moment
			}
			last = now
		}
	}
}
