package podengine

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/ptrace"
)

// loading is the work that Load began. It goes on while the pod answers other ops.
type loading struct {
	epoch  job.Epoch
	cancel context.CancelFunc
	until  atomic.Pointer[context.Context] // of the op that waits for the load; nil until one does
	orders chan order                      // capacity 1: Restore was called
	done   chan struct{}                   // closed at the end, after built and err are set
	built  *rebuilding                     // nil unless the ranks of an empty pod were built
	err    error                           // the result of a Restore that need not be retried
}

// callMax is how long one call in a rank may take while no op waits for a load.
const callMax = time.Minute

// loadContext supplies the deadline for calls in ranks, which ignore the rest of a context.
type loadContext struct {
	context.Context //nolint:containedctx // it is one
	l               *loading
}

// Deadline implements context.Context.
func (c loadContext) Deadline() (time.Time, bool) {
	if op := c.l.until.Load(); op != nil {
		return (*op).Deadline()
	}
	return time.Now().Add(callMax), true
}

// Load starts to put memory back to an epoch, and returns at once; the end of ctx does not stop it. It changes no file
// of the job, so it need not wait for the fence. Rollback and Restore do the rest of the work, or all of it if the
// load failed. launched returns when processes can be started in the pod.
func (e *Engine) Load(ctx context.Context, epoch job.Epoch, launched func(context.Context) error) {
	if e.loading.Load() != nil || e.session.Restored() {
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	l := &loading{epoch: epoch, cancel: cancel, orders: make(chan order, 1), done: make(chan struct{})}
	survivor := e.session.Pod.State().Phase == pause.Stopped
	e.loading.Store(l)
	ctx = loadContext{ctx, l}
	go func() { // ends with wait or drop
		defer close(l.done)
		err := launched(ctx)
		if err == nil && survivor {
			err = e.session.Pod.Load(ctx, epoch, e.cfg.Pod.Spec.Covers)
		} else if err == nil {
			err = l.build(ctx, e)
		}
		if err != nil {
			e.cfg.Log.Info().Err(err).Uint64("epoch", uint64(epoch)).Msg("memory goes back after the files")
		}
	}()
}

// build builds the ranks of an empty pod, and waits half-way for the order to restore. It returns an
// error when the pod is empty again, so that Restore may start over.
func (l *loading) build(ctx context.Context, e *Engine) error {
	b := &rebuilding{engine: e, orders: l.orders}
	why := b.build(ctx, l.epoch)
	if why == nil {
		l.built = b
		return nil
	}
	err := b.undo()
	for _, pid := range b.pod.Seeds { // the next seeds need these process numbers
		err = errors.Join(err, ptrace.AwaitReaped(ctx, pid))
	}
	if err != nil || b.order != nil && !errors.Is(why, migrate.ErrAhead) {
		l.err = errors.Join(why, err)
		return nil
	}
	return why
}

// wait waits for the load to finish, and cancels it when ctx ends. l may be nil.
func (l *loading) wait(ctx context.Context) {
	if l == nil {
		return
	}
	if _, ok := ctx.Deadline(); ok {
		l.until.Store(&ctx)
	}
	defer l.cancel()
	defer context.AfterFunc(ctx, l.cancel)()
	<-l.done
}

// drop cancels the load, and ends the processes that it has built. l may be nil.
func (l *loading) drop() error {
	if l == nil {
		return nil
	}
	l.cancel()
	if <-l.done; l.built == nil {
		return nil
	}
	return l.built.undo()
}

// rebuild builds the ranks as ordered, continuing the work of Load.
func (e *Engine) rebuild(ctx context.Context, o order) (*rebuilding, error) {
	l := e.loading.Swap(nil)
	if l != nil && l.epoch == o.Epoch {
		l.orders <- o
		if l.wait(ctx); l.built != nil || l.err != nil {
			return l.built, l.err
		}
	}
	if err := l.drop(); err != nil {
		return nil, err
	}
	b := &rebuilding{engine: e, order: &o}
	if err := b.build(ctx, o.Epoch); err != nil {
		return nil, errors.Join(err, b.undo())
	}
	return b, nil
}
