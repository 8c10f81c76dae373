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

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/wishes"
)

// Name is the address at which a pod listens for its programs. It belongs to the pod's network
// namespace, so it is the same wherever the pod is rebuilt.
const Name = "lampause"

// Config is what Programs need. All fields but Patience are required.
type Config struct {
	Suffix string // of the names of the sockets, in a network namespace that others share

	// Processes maps the processes of the ranks, by their number in /proc, to their owner: "rank 3".
	Processes func() map[int]string
	// Patience is how long the callbacks and critical sections of a checkpoint may make no progress;
	// default wishes.Patience.
	Patience time.Duration

	Here   func()                // the first program takes part
	Asked  func(context.Context) // a program asks for a checkpoint, and waits until this returns
	Waits  func(text string)     // a checkpoint has waited for half of Patience; text says for what
	Failed func(text string)     // a callback failed or hangs after a checkpoint or recovery; the ranks run on
	Log    zerolog.Logger
}

// Programs are the programs of a pod that take part in checkpoints. Prepare, Continue and Back are
// called one at a time.
type Programs struct {
	cfg      Config
	requests *wishes.Requests
	arrivals *arrivals
	known    atomic.Bool
	ready    *asked // Prepare succeeded, and the checkpoint is not over

	mu   sync.Mutex // guards below
	last *aftermath
}

// asked holds the programs that were found at some moment, and their ranks.
type asked struct {
	*wishes.Programs
	whose   map[int]string
	came    int   // how many programs had announced themselves by then
	reached []int // processes that can be notified of the checkpoint's outcome
}

// aftermath is the time in which callbacks run after a checkpoint or a recovery.
type aftermath struct {
	stop context.CancelFunc
	over chan struct{}
}

// New returns the Programs of a pod that has none yet, and starts to listen for them.
func New(cfg Config) (*Programs, error) {
	cfg.Patience = cmp.Or(cfg.Patience, wishes.Patience)
	p := &Programs{cfg: cfg}
	var err error
	if p.requests, err = wishes.Hear(Name+cfg.Suffix, os.Geteuid()); err != nil {
		return nil, err
	}
	if p.arrivals, err = hearArrivals(wishes.Here(Name) + cfg.Suffix); err != nil {
		return nil, errors.Join(err, p.requests.Close())
	}
	return p, nil
}

// Run passes on the messages of programs until ctx ends.
func (p *Programs) Run(ctx context.Context) error {
	var passing sync.WaitGroup
	passing.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-p.requests.Come():
				p.cfg.Asked(ctx)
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
		p.cfg.Here()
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
	return came != p.ready.came || slices.ContainsFunc(p.ready.reached, func(pid int) bool {
		ok, err := wishes.Reachable(pid)
		return (err != nil || !ok) && !ptrace.Ended(pid)
	})
}

// Prepare returns once no program is in a critical section and all callbacks have agreed to a
// checkpoint; Continue must follow. After an error all programs go on as if they had not been asked.
//
// Expected errors: one that names the programs that are not ready; with podapi.ErrRetry if the only
// obstacle is a critical section.
func (p *Programs) Prepare(ctx context.Context) error {
	p.settle()
	ready := &asked{came: p.arrivals.count(), whose: p.cfg.Processes()}
	for pid := range ready.whose {
		if ok, err := wishes.Reachable(pid); ok || err != nil { // state unknown: checked again later
			ready.reached = append(ready.reached, pid)
		}
	}
	waiting, cancel := progress.WithTimeout(ctx, p.cfg.Patience)
	defer cancel()
	var err error
	if ready.Programs, err = wishes.Find(waiting, slices.Collect(maps.Keys(ready.whose))); err != nil {
		return refusal(ctx, err, ready.whose)
	}
	if err := p.await(waiting, ready); err != nil {
		ready.Tell(wishes.Continued)
		return errors.Join(refusal(ctx, err, ready.whose), ready.Close())
	}
	p.ready = ready
	return nil
}

// await calls Prepare of the programs, and reports which ones it waits for when that takes long.
func (p *Programs) await(ctx context.Context, a *asked) error {
	done := make(chan struct{})
	var telling sync.WaitGroup
	telling.Go(func() {
		select {
		case <-done:
		case <-time.After(p.cfg.Patience / 2):
			if inside := a.Inside(); len(inside) > 0 {
				p.cfg.Waits(texts(inside, a.whose))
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
// one that hangs is named at the next checkpoint.
func (p *Programs) ContinueLater() { p.continueWithin(math.MaxInt64) }

func (p *Programs) continueWithin(patience time.Duration) {
	if p.ready != nil {
		p.tell(p.ready, wishes.Continued, false, patience)
		p.ready = nil
	}
}

// Back notifies frozen ranks that they are back at a checkpoint; callbacks run as soon as the ranks
// go on. still means that they stay stopped for now. After an error no program was notified, and the
// ranks must not go on: they would compute with memory that no callback has refilled. A program that
// had closed its descriptor by that checkpoint is named, but is no obstacle: Unasked ensures that it
// was not asked, so its memory is complete.
//
// Expected errors: one that names the programs that cannot be notified; with podapi.ErrRetry if that
// may be temporary.
func (p *Programs) Back(ctx context.Context, e wishes.Event, still bool) error {
	if !p.Known() {
		return nil
	}
	p.cfg.Here() // the recovery voided the earlier report
	p.settle()
	whose := p.cfg.Processes()
	all, err := wishes.Find(ctx, slices.Collect(maps.Keys(whose)))
	if err != nil {
		return fmt.Errorf("callbacks cannot run after the recovery: %w", refusal(ctx, err, whose))
	}
	p.tell(&asked{Programs: all, whose: whose}, e, still, p.cfg.Patience)
	return nil
}

// Again reports anew that programs take part, after a recovery that does not concern them.
func (p *Programs) Again() {
	if p.Known() {
		p.cfg.Here()
	}
}

// tell triggers the callbacks, and watches how they end unless the ranks stay stopped.
func (p *Programs) tell(a *asked, e wishes.Event, still bool, patience time.Duration) {
	a.Tell(e)
	if still || a.Len() == 0 {
		p.close(a)
		return
	}
	ctx, stop := context.WithTimeout(context.Background(), patience)
	after := &aftermath{stop: stop, over: make(chan struct{})}
	p.mu.Lock()
	p.last = after
	p.mu.Unlock()
	go func() { // settle waits for it
		defer close(after.over)
		defer stop()
		err := a.Answers(ctx)
		var no *wishes.Refusal
		if errors.As(err, &no) && !errors.Is(ctx.Err(), context.Canceled) {
			p.cfg.Failed(texts(no.Objections, a.whose))
		}
		p.close(a)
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
	p.mu.Lock()
	last := p.last
	p.last = nil
	p.mu.Unlock()
	if last != nil {
		last.stop()
		<-last.over
	}
}

// refusal words an error for users. If the request was cancelled, the error gives the cause.
func refusal(ctx context.Context, err error, whose map[int]string) error {
	var no *wishes.Refusal
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return context.Cause(ctx)
	case !errors.As(err, &no):
		return err
	case slices.ContainsFunc(no.Objections, func(o wishes.Objection) bool { return o.Callback != "" }):
		return errors.New(texts(no.Objections, whose))
	}
	return fmt.Errorf("%s: %w", texts(no.Objections, whose), podapi.ErrRetry)
}

// texts names programs by their ranks.
func texts(list []wishes.Objection, whose map[int]string) string {
	var lines []string
	for _, o := range list {
		who := fmt.Sprintf("%s (%s)", whose[o.PID], o.Program)
		if o.Callback != "" {
			who = fmt.Sprintf("callback %q of %s", o.Callback, who)
		}
		lines = append(lines, who+" "+o.Why)
	}
	return strings.Join(lines, ", ")
}
