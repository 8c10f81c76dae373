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
// passes that to each after every slice, and goes on from what each returns.
func awake(ctx context.Context, limit time.Duration, each func(time.Duration) time.Duration) (ran time.Duration) {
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
		ran = each(ran)
	}
	return ran
}

// Stopwatch measures the time until the first call of stop, without suspensions of this process.
func Stopwatch() (stop func() time.Duration) {
	ctx, cancel := context.WithCancel(context.Background())
	ran := make(chan time.Duration, 1)
	go func() { ran <- awake(ctx, 1<<63-1, func(d time.Duration) time.Duration { return d }) }()
	return sync.OnceValue(func() time.Duration {
		cancel()
		return <-ran
	})
}

// WithTimeout is context.WithTimeout without the time for which this process is suspended. The context's
// deadline is therefore an estimate that moves.
func WithTimeout(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return WhileChanging(parent, d, func() uint64 { return 0 }, func() error { return context.DeadlineExceeded })
}

// WhileChanging is WithTimeout whose time starts again whenever count has changed. expired returns the
// context's error when the time is up. count must be safe for concurrent use.
func WhileChanging(parent context.Context, d time.Duration, count func() uint64, expired func() error) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	t := &timeout{Context: ctx, whole: d, count: count, done: make(chan struct{})}
	t.left.Store(int64(d))
	t.seen.Store(count())
	go func() {
		defer close(t.done)
		awake(ctx, d, func(ran time.Duration) time.Duration {
			now := count()
			if now != t.seen.Load() {
				ran = 0
			}
			t.left.Store(int64(d - ran))
			t.seen.Store(now)
			return ran
		})
		if t.err = ctx.Err(); t.err == nil {
			t.err = expired()
		}
	}()
	return t, cancel
}

type timeout struct {
	context.Context //nolint:containedctx // it is a context

	whole time.Duration
	count func() uint64

	seen atomic.Uint64 // count, when left was stored
	left atomic.Int64  // a time.Duration
	done chan struct{}
	err  error // set before done is closed
}

// Deadline implements context.Context.
func (t *timeout) Deadline() (time.Time, bool) {
	left := t.whole
	if t.count() == t.seen.Load() || Closed(t.done) {
		left = time.Duration(t.left.Load())
	}
	own := time.Now().Add(left)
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
