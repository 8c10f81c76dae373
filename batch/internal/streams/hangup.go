package streams

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// hangUp notices when the signal that ends a run has killed the writer of standard input. The program takes
// that for the end of its input. Safe for concurrent use.
type hangUp struct {
	closed, signalled atomic.Pointer[time.Time]
}

// hangUpSpread is how much later than lam's signal such a writer may end.
const hangUpSpread = 2 * time.Second

// watchInput records when the pipe at standard input loses its last writer, unless it has none.
func (t *Streams) watchInput() {
	if _, whole, _ := leftInPipe(t.input); whole { // a checkpoint reports the error
		return
	}
	h, fd := new(hangUp), int(t.input.Fd())
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	done.Go(func() {
		if awaitEvent(ctx, fd, 0) == nil {
			h.closed.Store(new(time.Now()))
		}
	})
	t.hangUp, t.unwatch = h, append(t.unwatch, cancel, done.Wait)
}

// Signalled records that lam has got a signal which may end the run.
func (t *Streams) Signalled() {
	if t.hangUp != nil && !t.InputCut() {
		t.hangUp.signalled.Store(new(time.Now()))
	}
}

// InputCut reports whether standard input has ended together with such a signal.
func (t *Streams) InputCut() bool {
	h := t.hangUp
	if h == nil || h.signalled.Load() == nil {
		return false
	}
	if _, whole, _ := leftInPipe(t.input); !whole {
		return false
	}
	after := cmp.Or(h.closed.Load(), new(time.Now())).Sub(*h.signalled.Load())
	return -endDelay < after && after < hangUpSpread
}
