package wait

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// No clock of the kernel stops while a batch system suspends a job. So time is measured in slices, and a slice
// that ends much too late counts only with its planned length.
const (
	slice     = 500 * time.Millisecond
	suspended = 2 * time.Second
)

// awake waits until this process has run for limit, or ctx ends, and returns how long it has run. It
// reports that to progress after every slice.
func awake(ctx context.Context, limit time.Duration, progress func(time.Duration)) (ran time.Duration) {
	for last := time.Now(); ran < limit; {
		step := min(slice, limit-ran)
		more := Sleep(ctx, step)
		gap := time.Since(last)
		if last = last.Add(gap); gap > suspended {
			gap = step
		}
		if ran += gap; !more {
			break
		}
		progress(ran)
	}
	return ran
}

// Stopwatch measures the time until the first call of stop, without suspensions of this process.
func Stopwatch() (stop func() time.Duration) {
	ctx, cancel := context.WithCancel(context.Background())
	ran := make(chan time.Duration, 1)
	go func() { ran <- awake(ctx, 1<<63-1, func(time.Duration) {}) }()
	return sync.OnceValue(func() time.Duration {
		cancel()
		return <-ran
	})
}

// WithTimeout is context.WithTimeout without the time for which this process is suspended. The context's
// deadline is therefore an estimate that moves.
func WithTimeout(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	t := &timeout{Context: ctx, done: make(chan struct{})}
	t.left.Store(int64(d))
	go func() {
		defer close(t.done)
		awake(ctx, d, func(ran time.Duration) { t.left.Store(int64(d - ran)) })
		if t.err = ctx.Err(); t.err == nil {
			t.err = context.DeadlineExceeded
		}
	}()
	return t, cancel
}

type timeout struct {
	context.Context //nolint:containedctx // it is a context

	left atomic.Int64 // a time.Duration
	done chan struct{}
	err  error // set before done is closed
}

// Deadline implements context.Context.
func (t *timeout) Deadline() (time.Time, bool) {
	own := time.Now().Add(time.Duration(t.left.Load()))
	if parent, ok := t.Context.Deadline(); ok && parent.Before(own) {
		return parent, true
	}
	return own, true
}

// Done implements context.Context.
func (t *timeout) Done() <-chan struct{} { return t.done }

// Err implements context.Context.
func (t *timeout) Err() error {
	if t.Context.Err() == nil && !Closed(t.done) {
		return nil
	}
	<-t.done
	return t.err
}
