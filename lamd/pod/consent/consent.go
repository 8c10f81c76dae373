// Package consent asks the programs of a pod that take part in their checkpoints
// (process/wishes): it calls them before a checkpoint, while all ranks still run, after
// it, and after a recovery. Where there are no such programs it does nothing.
package consent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/process/wishes"
)

// Name is where programs of a pod are heard: it belongs to the network namespace of the
// pod, and so is the same wherever that is rebuilt.
const Name = "lampause"

// Config is what Programs need. All fields but Patience are required.
type Config struct {
	// Processes returns the processes of the ranks, by their number in /proc, and whose
	// they are: "rank 3".
	Processes func() map[int]string
	// Patience is for all callbacks and critical sections of a checkpoint together; default
	// wishes.Patience.
	Patience time.Duration

	Here   func()                // the first program takes part
	Asked  func(context.Context) // one asks for a checkpoint; it waits until this returns
	Waits  func(text string)     // a checkpoint has been waiting for half of Patience, and for whom
	Failed func(text string)     // a callback failed or hangs after a checkpoint or a way back; the ranks run on
	Log    zerolog.Logger
}

// Programs are those of a pod that take part. Prepare, Continue and Back are called one at
// a time.
type Programs struct {
	cfg      Config
	requests *wishes.Requests
	arrivals *arrivals
	known    atomic.Bool
	ready    *asked // Prepare succeeded, and the checkpoint is not over

	mu   sync.Mutex // guards below
	last *aftermath
}

// asked are programs that were found at some moment, and whose they are.
type asked struct {
	*wishes.Programs
	whose   map[int]string
	came    int   // how many had said by then that they take part
	reached []int // processes that can be told what becomes of the checkpoint
}

// aftermath is the time in which callbacks run after a checkpoint or a way back.
type aftermath struct {
	stop context.CancelFunc
	over chan struct{}
}

// New returns the programs of a pod that has none yet, and hears from them from now on.
//
// Precondition: the caller is in the network namespace of the pod.
func New(cfg Config) (*Programs, error) {
	cfg.Patience = cmp.Or(cfg.Patience, wishes.Patience)
	p := &Programs{cfg: cfg}
	var err error
	if p.requests, err = wishes.Hear(Name, -1); err != nil { // nobody else is in that namespace
		return nil, err
	}
	if p.arrivals, err = hearArrivals(); err != nil {
		return nil, errors.Join(err, p.requests.Close())
	}
	return p, nil
}

// Run passes on what programs say, until ctx ends.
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

// Expect says that there are programs which take part: rebuilt ones do not say so.
func (p *Programs) Expect() {
	if !p.known.Swap(true) {
		p.cfg.Here()
	}
}

// Unasked reports whether there are programs that were not asked before this checkpoint, or
// that closed the descriptor by which they would hear of a way back to it. Once the ranks are
// frozen the answer is final.
func (p *Programs) Unasked() bool {
	came := p.arrivals.count()
	if p.ready == nil {
		return p.Known() || came > 0
	}
	return came != p.ready.came || slices.ContainsFunc(p.ready.reached, func(pid int) bool {
		ok, err := wishes.Reachable(pid)
		return (err != nil || !ok) && !proc.Ended(pid)
	})
}

// Prepare returns once no critical section is entered and all callbacks have agreed to a
// checkpoint; Continue has to follow. After an error all go on as if nobody had asked.
//
// Expected errors: one that names who is not ready; with podapi.ErrRetry if that is only a
// critical section.
func (p *Programs) Prepare(ctx context.Context) error {
	p.settle()
	ready := &asked{came: p.arrivals.count(), whose: p.cfg.Processes()}
	for pid := range ready.whose {
		if ok, err := wishes.Reachable(pid); ok || err != nil { // not understood: looked at again
			ready.reached = append(ready.reached, pid)
		}
	}
	waiting, cancel := context.WithTimeout(ctx, p.cfg.Patience)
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

// await is Prepare of the programs, and says whom it waits for when that takes long.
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

// Continue says that the checkpoint is over, or was given up. It does not wait for the
// callbacks.
func (p *Programs) Continue() {
	if p.ready != nil {
		p.tell(p.ready, wishes.Continued, false)
		p.ready = nil
	}
}

// Back says to frozen ranks that they are back at a checkpoint: callbacks run as soon as they
// go on. still says that they do not, for now. After an error nobody was told, and the ranks must
// not go on: they would compute with memory that no callback has filled again. A program that had
// closed its descriptor by then is named, and no obstacle: nobody had asked it, as Unasked sees
// to, so its memory is complete.
//
// Expected errors: one that names who cannot be told; with podapi.ErrRetry if that may pass.
func (p *Programs) Back(ctx context.Context, e wishes.Event, still bool) error {
	if !p.Known() {
		return nil
	}
	p.cfg.Here() // the recovery voided what was told before
	p.settle()
	whose := p.cfg.Processes()
	all, err := wishes.Find(ctx, slices.Collect(maps.Keys(whose)))
	if err != nil {
		return fmt.Errorf("callbacks cannot run after the recovery: %w", refusal(ctx, err, whose))
	}
	p.tell(&asked{Programs: all, whose: whose}, e, still)
	return nil
}

// tell has callbacks run, and watches how they end unless the ranks stand still.
func (p *Programs) tell(a *asked, e wishes.Event, still bool) {
	a.Tell(e)
	if still || a.Len() == 0 {
		p.close(a)
		return
	}
	ctx, stop := context.WithTimeout(context.Background(), p.cfg.Patience)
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

// settle ends the watch over the callbacks that run after the last checkpoint. Who hangs is
// named at the next one.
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

// refusal words an error for users. An order that is not wanted any more says why.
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
