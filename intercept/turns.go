package intercept

import (
	"sync/atomic"
	"time"
)

// turns decide which worker receives calls. While that holds nobody up, a single worker receives and answers them, which
// is cheapest for the callers: each call would wake all waiting workers, and a handover takes longer than most answers.
// The next worker takes over receiving when an answer takes long, and at once when several threads make calls that are
// slow or queue up.
type turns struct {
	free  chan struct{} // holds a token while no worker has the turn
	state atomic.Uint64 // rises; odd while the worker whose turn it is answers
	awake atomic.Bool   // watch looks at the state
	wake  chan struct{}

	hire    func()       // starts a worker
	workers atomic.Int32 // that were started
	idle    atomic.Int32 // of them, wait for the turn
	caller  atomic.Uint32
	slow    atomic.Int32 // for so many further calls, answers count as slow
}

func newTurns(hire func()) *turns {
	t := &turns{free: make(chan struct{}, 1), wake: make(chan struct{}, 1), hire: hire}
	t.free <- struct{}{}
	t.workers.Store(firstWorkers)
	t.idle.Store(firstWorkers)
	return t
}

const (
	firstWorkers = 8
	// mostEager is up to how many workers are started for speed. Their threads count against the job's limits. Further ones
	// are started only for calls that have waited long: those may be of a FUSE server, for which all workers wait.
	mostEager = 64

	// patience is how long an answer may take (at most twice as long) before another worker receives.
	patience = 10 * time.Millisecond
	// slowAnswer is about a round trip to a file server, and slowCalls is for how many calls one is remembered.
	slowAnswer = 200 * time.Microsecond
	slowCalls  = 16
)

// take waits for the turn.
func (t *turns) take() {
	<-t.free
	t.idle.Add(-1)
}

// pass ends the turn of the worker that answers a call, unless it has done so.
func (t *turns) pass(call uint64) {
	if !t.state.CompareAndSwap(call, call+1) {
		return
	}
	if t.idle.Load() == 0 {
		t.workers.Add(1)
		t.idle.Add(1)
		t.hire()
	}
	t.free <- struct{}{}
}

// received says that the worker whose turn it is begins to answer a thread. queued reports whether other calls wait.
func (t *turns) received(tid uint32, queued func() bool) (call uint64) {
	shares := t.caller.Swap(tid) != tid && (t.idle.Load() > 0 || t.workers.Load() < mostEager) && (t.slow.Load() > 0 || queued())
	if call = t.state.Add(1); shares {
		t.pass(call)
	} else if !t.awake.Load() && t.awake.CompareAndSwap(false, true) {
		t.wake <- struct{}{}
	}
	return call
}

// answered says that the worker is done, and reports whether it still has the turn.
func (t *turns) answered(call uint64, took time.Duration) bool {
	if took > slowAnswer {
		t.slow.Store(slowCalls)
	} else if t.slow.Load() > 0 {
		t.slow.Add(-1)
	}
	mine := t.state.CompareAndSwap(call, call+1)
	if !mine {
		t.idle.Add(1)
	}
	return mine
}

// watch passes the turn on when an answer takes long. It sleeps while there are no calls.
func (t *turns) watch() {
	for range t.wake {
		for last, quiet := uint64(0), false; !quiet; {
			time.Sleep(patience)
			now := t.state.Load()
			switch {
			case now != last:
			case now%2 == 1:
				t.pass(now)
			default:
				t.awake.Store(false)
				quiet = t.state.Load() == now || !t.awake.CompareAndSwap(false, true) // else a call came this moment
			}
			last = now
		}
	}
}
