package nodeapi

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
)

// rejoinMax is how long work goes on while no request waits for it.
const rejoinMax = 3 * time.Second

// Joined lets long work outlive the request that began it. The leader repeats a request that timed out while its
// work makes progress, and the repetition waits for the same work. The zero value is ready. It is safe for
// concurrent use.
type Joined[In, Out any] struct {
	mu    sync.Mutex // guards under, and waiting and unwanted of each
	under map[string]*joint[Out]
}

type joint[Out any] struct {
	waiting  int
	unwanted *time.Timer // cancels the work
	cancel   context.CancelFunc
	done     chan struct{} // closed after out and err are set
	out      Out
	err      error
}

// Do returns the result of work for in, which it starts unless that is under way.
//
// Expected errors: those of work; apierror.Unavailable when ctx ends first.
func (j *Joined[In, Out]) Do(ctx context.Context, in In, work func(context.Context, In) (Out, error)) (out Out, _ error) {
	key, err := json.Marshal(in)
	if err != nil {
		return out, err
	}
	w := j.join(ctx, string(key), func(ctx context.Context) (Out, error) { return work(ctx, in) })
	select {
	case <-w.done:
		return w.out, w.err
	case <-ctx.Done():
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if w.waiting--; w.waiting == 0 {
		w.unwanted = time.AfterFunc(rejoinMax, func() { j.end(string(key), w) })
	}
	return out, apierror.New(apierror.Unavailable, "%w", ctx.Err())
}

func (j *Joined[In, Out]) join(ctx context.Context, key string, work func(context.Context) (Out, error)) *joint[Out] {
	j.mu.Lock()
	defer j.mu.Unlock()
	if w := j.under[key]; w != nil && (w.waiting > 0 || w.unwanted.Stop()) {
		w.waiting++
		return w
	}
	if j.under == nil {
		j.under = map[string]*joint[Out]{}
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	w := &joint[Out]{waiting: 1, cancel: cancel, done: make(chan struct{})}
	j.under[key] = w
	go func() { // ends with its work
		w.out, w.err = work(ctx)
		j.end(key, w)
		close(w.done)
	}()
	return w
}

// end cancels and forgets w.
func (j *Joined[In, Out]) end(key string, w *joint[Out]) {
	w.cancel()
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.under[key] == w {
		delete(j.under, key)
	}
}
