package mpirun

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// exitTimeout is the exit code after --timeout: ETIMEDOUT, as Open MPI's.
const exitTimeout = int(syscall.ETIMEDOUT)

// grace is how long ranks have between TERM and KILL.
const grace = 5 * time.Second

// orders is the part of the control client that signal handling needs.
type orders interface {
	Signal(ctx context.Context, id job.ID, n int) error
	Do(ctx context.Context, id job.ID, v control.Verb) error
	Checkpoint(ctx context.Context, id job.ID) (control.Checkpointed, error)
}

// forwarded lists the signals that a client handles.
func forwarded() []os.Signal {
	return []os.Signal{
		syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGTSTP, syscall.SIGCONT,
		syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGPIPE,
	}
}

// warden turns signals to this process into orders to the job.
type warden struct {
	to      orders
	id      job.Label
	signals <-chan os.Signal
	early   []os.Signal  // taken from signals, and not handled yet
	stop    func()       // stops this process until SIGCONT
	detach  func()       // ends the session, not the job
	giveUp  func()       // the same, after a second request to end the job
	note    func(string) // a line on stderr

	ckpt   os.Signal     // takes a checkpoint, whatever it means otherwise; nil: none does
	wanted chan struct{} // capacity 1: requests that arrive before it is read are merged

	broken <-chan struct{}

	jobEnded <-chan struct{}
	stuck    func(time.Duration) bool // the output has had no reader for so long

	limit   time.Duration // after which the job is ended, 0: never
	expired *atomic.Bool  // set when limit expires

	ending    bool
	killing   bool
	suspended bool
	deadline  <-chan time.Time // when to kill, or to wait no longer for a reader
}

// run handles signals until ctx ends. A closed w.broken means that the output
// has no reader any more; the job is ended as by Ctrl-C.
func (w *warden) run(ctx context.Context) {
	broken := w.broken
	if w.ckpt != nil {
		var taking sync.WaitGroup
		defer taking.Wait()
		w.wanted = make(chan struct{}, 1)
		taking.Go(func() { w.checkpoint(ctx) })
	}
	var limit <-chan time.Time
	if w.limit > 0 {
		limit = time.After(w.limit)
	}
	for {
		if len(w.early) > 0 {
			s, _ := w.pending()
			w.handle(ctx, s)
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-broken:
			broken = nil
			w.end(ctx)
		case <-limit:
			limit = nil
			if w.over() {
				continue // the rest of the output takes as long as its reader needs
			}
			w.expired.Store(true)
			w.note(fmt.Sprintf("the time limit of %v (--timeout, MPIEXEC_TIMEOUT) is over", w.limit))
			w.end(ctx)
		case <-w.deadline:
			w.late(ctx)
		case s := <-w.signals:
			w.handle(ctx, s)
		}
	}
}

// pending returns a signal that has come and was not handled.
func (w *warden) pending() (os.Signal, bool) {
	if len(w.early) > 0 {
		s := w.early[0]
		w.early = w.early[1:]
		return s, true
	}
	select {
	case s := <-w.signals:
		return s, true
	default:
		return nil, false
	}
}

func (w *warden) handle(ctx context.Context, s os.Signal) {
	switch s {
	case w.ckpt:
		select {
		case w.wanted <- struct{}{}:
		default:
		}
	case syscall.SIGINT, syscall.SIGTERM:
		if !w.ending {
			w.note(fmt.Sprintf("ending job %v", w.id) + w.id.Hint("; once more to kill it at once"))
		}
		w.end(ctx)
	case syscall.SIGHUP:
		w.detach()
	case syscall.SIGTSTP:
		w.order(ctx, "suspend", func() error { return w.to.Do(ctx, w.id.ID, control.Suspend) })
		w.suspended = true
		if next, ok := w.pending(); ok {
			// A stopped process would not handle the signal that came meanwhile, most
			// likely SIGCONT, until it gets another one.
			w.handle(ctx, next)
		} else {
			w.stop()
		}
	case syscall.SIGCONT:
		if w.suspended { // else somebody stopped mpirun alone
			w.suspended = false
			w.order(ctx, "resume", func() error { return w.to.Do(ctx, w.id.ID, control.Resume) })
		}
	case syscall.SIGUSR1, syscall.SIGUSR2:
		n, _ := s.(syscall.Signal)
		w.order(ctx, "signal", func() error { return w.to.Signal(ctx, w.id.ID, int(n)) })
	}
}

// checkpoint takes the checkpoints that signals ask for, one after the other, until ctx
// ends. Other signals do not wait for them.
func (w *warden) checkpoint(ctx context.Context) {
	for {
		if !wait.For(ctx, w.wanted) {
			return
		}
		done, err := w.to.Checkpoint(ctx, w.id.ID)
		switch {
		case err == nil:
			w.note(fmt.Sprintf("job %v: %v", w.id, done))
		case ctx.Err() == nil:
			w.note(fmt.Sprintf("cannot checkpoint job %v: %v", w.id, err))
		}
	}
}

// ckptSignal returns the signal of a job.Spec that takes a checkpoint, nil for none.
func ckptSignal(name string) os.Signal {
	switch name {
	case "USR1":
		return syscall.SIGUSR1
	case "USR2":
		return syscall.SIGUSR2
	case "TSTP":
		return syscall.SIGTSTP
	}
	return nil
}

// end asks the ranks to end; the second time it kills them, and the session ends
// soon after that, whatever the cluster does.
func (w *warden) end(ctx context.Context) {
	if w.ending {
		w.deadline = nil
		time.AfterFunc(lastWait, w.giveUp)
		w.order(ctx, "kill", func() error { return w.to.Do(ctx, w.id.ID, control.Kill) })
		return
	}
	w.ending = true
	w.deadline = time.After(grace)
	w.order(ctx, "terminate", func() error { return w.to.Signal(ctx, w.id.ID, int(syscall.SIGTERM)) })
}

// late kills the ranks when they did not end within grace. It is called again after
// every grace, since an order is lost while the cluster has no leader.
func (w *warden) late(ctx context.Context) {
	w.deadline = time.After(grace)
	if w.over() {
		if w.stuck(grace) {
			w.giveUp()
		}
		return
	}
	kill := func() error { return w.to.Do(ctx, w.id.ID, control.Kill) }
	if w.killing {
		go func() {
			// The first kill's error was reported. Hung daemons would block this call for ever.
			if errors.Is(kill(), control.ErrNoDaemon) {
				w.giveUp()
			}
		}()
		return
	}
	w.killing = true
	w.note(fmt.Sprintf("the ranks did not end within %v: killing them", grace))
	w.order(ctx, "kill", kill)
}

// over reports whether the job has ended. Its output may still be on its way.
func (w *warden) over() bool { return wait.Closed(w.jobEnded) }

// order carries out one order. The next signal waits until it is done, but not for
// long.
func (w *warden) order(ctx context.Context, what string, do func() error) {
	done := make(chan error, 1)
	go func() { done <- do() }()
	limit := time.After(orderLimit)
	for {
		select {
		case err := <-done:
			if err != nil && ctx.Err() == nil {
				w.note(fmt.Sprintf("cannot %s job %v: %v", what, w.id, err))
			}
			return
		case s := <-w.signals:
			w.early = append(w.early, s)
			limit = time.After(orderLimit / 10)
		case <-ctx.Done():
			return
		case <-limit:
			w.note(fmt.Sprintf("the request to %s job %v has no answer yet", what, w.id))
			return
		}
	}
}

const (
	// orderLimit is how long the next signal waits for an order.
	orderLimit = 2 * time.Second
	// lastWait is how long the job may take to end after the second request.
	lastWait = time.Second
)

// stopSelf stops this process as the terminal would have done.
func stopSelf() { _ = syscall.Kill(syscall.Getpid(), syscall.SIGSTOP) }
