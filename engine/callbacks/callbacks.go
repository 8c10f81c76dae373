// Package callbacks calls back the programs of a pod that take part in their checkpoints
// (process/wishes): before a checkpoint, while all ranks still run, after it, and after a recovery.
// It does nothing in a pod without such programs.
package callbacks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/wishes"
)

// Name is the address at which a pod listens for its programs. It belongs to the pod's network
// namespace, so it is the same wherever the pod is rebuilt.
const Name = "lampause"

// Config is what Programs need. Only Processes is required.
type Config struct {
	// Processes maps the processes of the ranks, by their number in /proc, to their owner: "rank 3".
	Processes func() (map[int]string, error)
	// Patience is how long the callbacks and critical sections of a checkpoint may make no progress;
	// default wishes.Patience.
	Patience time.Duration

	Waits  func(text string) // a checkpoint has waited for half of Patience; text says for what
	Failed func(text string) // a callback failed or hangs after a checkpoint or recovery; the ranks run on
	Log    zerolog.Logger
}

// Listener receives the messages of a pod's programs. All functions are required.
type Listener struct {
	Suffix string                // of the names of the sockets, in a network namespace that others share
	Here   func()                // the first program takes part
	Asked  func(context.Context) // a program asks for a checkpoint, and waits until this returns
}

// Programs are the programs of a pod that take part in checkpoints. Prepare, Continue and Back are
// called one at a time.
type Programs struct {
	cfg      Config
	listener Listener
	requests *wishes.Requests
	arrivals *arrivals // nil without Listen
	known    atomic.Bool
	ready    *asked // Prepare succeeded, and the checkpoint is not over

	mu   sync.Mutex // guards below
	last *aftermath
}

// asked holds the programs that were found at some moment, and their ranks.
type asked struct {
	*wishes.Programs
	whose map[int]string
	came  int // how many programs had announced themselves by then
}

// aftermath is the time in which callbacks run after a checkpoint or a recovery.
type aftermath struct {
	stop     context.CancelCauseFunc
	over     chan struct{}
	failures []string // set before over is closed
}

// New returns the Programs of a pod.
func New(cfg Config) *Programs {
	cfg.Patience = cmp.Or(cfg.Patience, wishes.Patience)
	return &Programs{cfg: cfg}
}

// Listen has programs announce themselves, so that none is searched for in a pod that has none. It precedes the
// pod's first process, and Run follows.
func (p *Programs) Listen(l Listener) (err error) {
	p.listener = l
	if p.requests, err = wishes.Hear(Name+l.Suffix, os.Geteuid()); err != nil {
		return err
	}
	if p.arrivals, err = hearArrivals(wishes.Here(Name) + l.Suffix); err != nil {
		return errors.Join(err, p.requests.Close())
	}
	return nil
}

// Processes is that of Config.
func (p *Programs) Processes() (map[int]string, error) { return p.cfg.Processes() }

// Run passes on the messages of programs until ctx ends.
func (p *Programs) Run(ctx context.Context) error {
	var passing sync.WaitGroup
	passing.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-p.requests.Come():
				p.listener.Asked(ctx)
			}
		}
	})
	passing.Go(func() {
		for p.arrivals.next() {
			p.Expect()
		}
	})
	<-ctx.Done()
	err := p.arrivals.close()
	passing.Wait()
	p.settle()
	return errors.Join(ctx.Err(), err, p.requests.Close())
}

// Known reports whether any program has taken part.
func (p *Programs) Known() bool { return p.known.Load() }

// Expect records that programs take part: rebuilt programs do not announce themselves again.
func (p *Programs) Expect() {
	if !p.known.Swap(true) {
		p.listener.Here()
	}
}

// Unasked reports whether a program was not asked before this checkpoint, or has closed the
// descriptor by which it would be notified of a recovery to it. The answer is final once the ranks
// are frozen.
func (p *Programs) Unasked() bool {
	came := p.arrivals.count()
	if p.ready == nil {
		return p.Known() || came > 0
	}
	return came != p.ready.came || slices.ContainsFunc(p.ready.PIDs(), func(pid int) bool {
		ok, err := wishes.Reachable(pid)
		return (err != nil || !ok) && !ptrace.Ended(pid)
	})
}

// Prepare returns once no program is in a critical section and all callbacks have agreed to a
// checkpoint; Continue must follow. After an error all programs go on as if they had not been asked. Programs that
// are prepared are not asked again.
//
// Expected errors: *Refusal.
func (p *Programs) Prepare(ctx context.Context) error {
	if p.ready != nil {
		return nil
	}
	p.settle()
	ready := &asked{came: p.arrivals.count()}
	waiting, cancel := progress.WithTimeout(ctx, p.cfg.Patience)
	defer cancel()
	if err := p.find(waiting, ready); err != nil {
		return refusal(ctx, err, ready.whose)
	}
	if err := p.await(waiting, ready); err != nil {
		ready.Tell(wishes.Continued)
		return errors.Join(refusal(ctx, err, ready.whose), ready.Close())
	}
	p.ready = ready
	return nil
}

// find looks for the programs, and reserves them in a.
func (p *Programs) find(ctx context.Context, a *asked) (err error) {
	if a.whose, err = p.cfg.Processes(); err == nil {
		a.Programs, err = wishes.Find(ctx, slices.Collect(maps.Keys(a.whose)))
	}
	return err
}

// await calls Prepare of the programs, and reports which ones it waits for when that takes long.
func (p *Programs) await(ctx context.Context, a *asked) error {
	done := make(chan struct{})
	var telling sync.WaitGroup
	telling.Go(func() {
		select {
		case <-done:
		case <-time.After(p.cfg.Patience / 2):
			if inside := a.Inside(); len(inside) > 0 && p.cfg.Waits != nil {
				p.cfg.Waits(strings.Join(texts(inside, a.whose), ", "))
			}
		}
	})
	defer telling.Wait()
	defer close(done)
	return a.Prepare(ctx)
}

// Continue notifies the programs that the checkpoint is over or was abandoned. It does not wait for
// the callbacks.
func (p *Programs) Continue() { p.continueWithin(p.cfg.Patience) }

// ContinueLater is Continue for ranks that stay frozen for now. Their callbacks have no time limit;
// one that hangs is named by Await, or at the next checkpoint.
func (p *Programs) ContinueLater() { p.continueWithin(math.MaxInt64) }

// Detach is Continue for programs whose answers nobody awaits, as they stay stopped or are killed.
func (p *Programs) Detach() {
	p.ContinueLater()
	p.settle()
}

func (p *Programs) continueWithin(patience time.Duration) {
	if p.ready != nil {
		p.tell(p.ready, wishes.Continued, false, patience)
		p.ready = nil
	}
}

// Await waits, at most for Patience, for the callbacks that Continue or Back has triggered. It returns those that
// have failed or hang.
func (p *Programs) Await(ctx context.Context) []string {
	last := p.takeAftermath()
	if last == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.cfg.Patience)
	defer cancel()
	defer context.AfterFunc(ctx, func() { last.stop(ctx.Err()) })()
	<-last.over
	return last.failures
}

// Back notifies frozen ranks that they are back at a checkpoint; callbacks run as soon as the ranks
// go on. still means that they stay stopped for now. After an error no program was notified, and the
// ranks must not go on: they would compute with memory that no callback has refilled. A program that
// had closed its descriptor by that checkpoint is named, but is no obstacle: Unasked ensures that it
// was not asked, so its memory is complete. Ranks that have only stood still know already that they continue.
//
// Expected errors: *Refusal.
func (p *Programs) Back(ctx context.Context, e wishes.Event, still bool) error {
	p.Continue() // of a checkpoint that the recovery has interrupted
	if p.Known() {
		p.listener.Here() // the recovery voided the earlier report
	}
	if p.arrivals != nil && !p.Known() || e == wishes.Continued {
		return nil
	}
	p.settle()
	all := &asked{}
	if err := p.find(ctx, all); err != nil {
		return fmt.Errorf("callbacks cannot run after the recovery: %w", refusal(ctx, err, all.whose))
	}
	p.tell(all, e, still, p.cfg.Patience)
	return nil
}

// tell triggers the callbacks, and watches how they end unless the ranks stay stopped.
func (p *Programs) tell(a *asked, e wishes.Event, still bool, patience time.Duration) {
	a.Tell(e)
	if still || a.Len() == 0 {
		p.close(a)
		return
	}
	ctx, stop := context.WithCancelCause(context.Background())
	after := &aftermath{stop: stop, over: make(chan struct{})}
	p.mu.Lock()
	p.last = after
	p.mu.Unlock()
	go func() { // settle waits for it
		defer close(after.over)
		defer p.close(a)
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		no, failed := errors.AsType[*wishes.Refusal](a.Answers(ctx))
		if !failed || errors.Is(context.Cause(ctx), context.Canceled) {
			return
		}
		// The callback of a stopped process runs when that goes on.
		after.failures = texts(slices.DeleteFunc(no.Objections, func(o wishes.Objection) bool { return o.Stopped }), a.whose)
		if len(after.failures) > 0 && p.cfg.Failed != nil {
			p.cfg.Failed(strings.Join(after.failures, ", "))
		}
	}()
}

func (p *Programs) close(a *asked) {
	if err := a.Close(); err != nil {
		p.cfg.Log.Warn().Err(err).Msg("programs that take part")
	}
}

// settle stops watching the callbacks that run after the last checkpoint. A program that hangs is
// named at the next checkpoint.
func (p *Programs) settle() {
	if last := p.takeAftermath(); last != nil {
		last.stop(nil)
		<-last.over
	}
}

func (p *Programs) takeAftermath() *aftermath {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := p.last
	p.last = nil
	return last
}
