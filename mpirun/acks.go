package mpirun

import (
	"context"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/api/control"
)

const (
	// ackBytes is how much output is acknowledged at a time; far less than a pod's backlog may be.
	ackBytes = 1 << 20
	// ackStreams bounds the streams in one request.
	ackStreams = 4096
	// ackDelay is how long less than that waits: it may be what keeps a backlog at its limit.
	ackDelay = time.Second
	// ackRetry is the pause after a request has failed.
	ackRetry = 200 * time.Millisecond
)

// acks tells the nodes which output has arrived; until then they keep it in every checkpoint. It is
// safe for concurrent use.
type acks struct {
	due   chan struct{}
	begun chan struct{} // pending has got its first entry

	mu      sync.Mutex // guards below
	pending map[control.Stream]control.OutputAck
	bytes   int // arrived since the last request
	paused  int
}

func newAcks() *acks {
	return &acks{due: make(chan struct{}, 1), begun: make(chan struct{}, 1), pending: map[control.Stream]control.OutputAck{}}
}

// add records a frame with n bytes of data. With asked, it is acknowledged at once.
func (a *acks) add(ack control.OutputAck, n int, asked bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pending) == 0 {
		select {
		case a.begun <- struct{}{}:
		default: // run has been told already
		}
	}
	a.pending[control.Stream{Rank: ack.Rank, FD: ack.FD}] = ack
	if a.bytes += n; asked || a.bytes >= ackBytes {
		a.wake()
	}
}

func (a *acks) wake() {
	select {
	case a.due <- struct{}{}:
	default: // due already
	}
}

// pause holds acknowledgements back until resume is called.
func (a *acks) pause() (resume func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.paused++
	return sync.OnceFunc(func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.paused--
		a.wake()
	})
}

// run sends acknowledgements until ctx ends.
func (a *acks) run(ctx context.Context, send func(context.Context, []control.OutputAck) error) {
	var timer <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.begun:
			timer = time.After(ackDelay)
			continue
		case <-a.due:
		case <-timer:
		}
		if batch := a.take(); len(batch) > 0 && send(ctx, batch) != nil {
			a.putBack(batch)
			timer = time.After(ackRetry)
		}
	}
}

func (a *acks) take() (batch []control.OutputAck) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.paused > 0 {
		return nil
	}
	a.bytes = 0
	for name, ack := range a.pending {
		if len(batch) == ackStreams {
			a.wake()
			break
		}
		batch = append(batch, ack)
		delete(a.pending, name)
	}
	return batch
}

func (a *acks) putBack(batch []control.OutputAck) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, ack := range batch {
		name := control.Stream{Rank: ack.Rank, FD: ack.FD}
		if _, newer := a.pending[name]; !newer {
			a.pending[name] = ack
		}
	}
}
