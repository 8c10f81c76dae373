package phase

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/helper"
)

// Work is what the ops do to a pod. They run one at a time.
type Work interface {
	// Do carries out one op. After an error that wraps podapi.ErrRetry the op may be repeated.
	Do(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error)
	// GiveUp abandons the checkpoint of epoch e; the ranks run on.
	GiveUp(ctx context.Context, e job.Epoch) error
	// Renamed says that a new incarnation began.
	Renamed(h podapi.Header)
}

// Machine serialises the leader's ops, applies their deadlines, and
// answers repetitions. Safe for concurrent use.
type Machine struct {
	work Work
	void func(attempt any) error
	now  func() time.Duration
	log  zerolog.Logger

	turn  chan struct{} // holds the one token needed to run an op or change the stage
	yield chan struct{} // an op that waits for the turn sends here; only Idle listens

	heard atomic.Uint64 // the newest podapi.Lease.Progress

	mu      sync.Mutex // guards below
	state   State
	running *running // the op under way
	last    *running // the one that ended last
	wake    chan struct{}
}

// running is an op under way.
type running struct {
	q      podapi.PhaseRequest
	cancel context.CancelCauseFunc
	done   chan struct{} // closed at the end, after reply and err are set
	reply  podapi.PhaseReply
	err    error

	awaited atomic.Pointer[string] // nil while it makes progress
	told    atomic.Bool            // a request that was still waiting has got the result
}

// Config is what a Machine needs. All fields are required.
type Config struct {
	Header  podapi.Header
	Restore bool // the pod is being built for a restore
	Work    Work
	Void    func(attempt any) error // stores durably, as JSON, that an attempt and all before it are void
	Now     func() time.Duration
	Log     zerolog.Logger
}

// New returns the state machine of a pod that is about to be built.
func New(cfg Config) *Machine {
	h := cfg.Header
	p := &Machine{
		work: cfg.Work, void: cfg.Void, now: cfg.Now, log: cfg.Log,
		turn: make(chan struct{}, 1), yield: make(chan struct{}), wake: make(chan struct{}, 1),
	}
	p.turn <- struct{}{}
	p.state = State{Job: h.Job, Term: h.Term, Attempt: attempt{Incarnation: h.Incarnation}, Stage: idle()}
	if cfg.Restore {
		p.state.Stage = without(unbuilt)
	}
	return p
}

// Handle carries a request out, or answers it from memory. It returns when the
// op is done; a repetition waits for the first one.
//
// Expected errors: apierror.Stale, Refused and Malformed for an op that was not begun;
// Impossible and NoSpace for one that failed; NotNow for either if it may be tried again;
// Unavailable when ctx ends first, or the attempt before could not be given up.
func (p *Machine) Handle(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	for {
		p.mu.Lock()
		cur, last := p.running, p.last
		p.mu.Unlock()
		if cur == nil {
			reply, again, err := p.begin(ctx, q, last)
			if !again {
				return reply, err
			}
			continue
		}
		if same(cur.q, q) {
			return cur.wait(ctx)
		}
		if q.Op == podapi.OpWrite && (cur.q.Op == podapi.OpSuspend || cur.q.Op == podapi.OpContinue) {
			// The leader sends both at the end of a stall, and a refusal would cost the checkpoint.
			if _, err := cur.wait(ctx); ctx.Err() != nil {
				return podapi.PhaseReply{}, err
			}
			continue
		}
		if !p.mayInterrupt(cur.q, q) {
			return podapi.PhaseReply{}, apierror.New(apierror.NotNow, "%s is under way", cur.q.Op)
		}
		cur.cancel(fmt.Errorf("given up for %s of attempt %d", q.Op, q.Attempt))
		if _, err := cur.wait(ctx); ctx.Err() != nil {
			return podapi.PhaseReply{}, err
		}
	}
}

// same reports whether b repeats a.
func same(a, b podapi.PhaseRequest) bool {
	return a.Op == b.Op && a.Header == b.Header && a.Epoch == b.Epoch
}

// mayInterrupt reports whether q preempts the running op, because q abandons its attempt or begins a
// newer one.
func (p *Machine) mayInterrupt(cur, q podapi.PhaseRequest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	v := p.state.admit(q)
	if !v.run {
		return q.Op == podapi.OpAbandon && v.refusal == nil
	}
	newer := attempt{cur.Incarnation, cur.Attempt}.before(attempt{q.Incarnation, q.Attempt})
	begins := []podapi.Op{podapi.OpStop, podapi.OpPrepare, podapi.OpFreeze, podapi.OpRestore}
	return q.Op == podapi.OpAbandon || newer && slices.Contains(begins, q.Op)
}

// wait returns the result of an op that another request started.
func (r *running) wait(ctx context.Context) (podapi.PhaseReply, error) {
	select {
	case <-r.done:
		return r.result(ctx)
	case <-ctx.Done():
		return podapi.PhaseReply{}, unanswered(ctx)
	}
}

// result answers a request with the outcome of an op that has ended.
func (r *running) result(ctx context.Context) (podapi.PhaseReply, error) {
	if ctx.Err() == nil {
		r.told.Store(true)
	}
	return r.reply, r.err
}

// begin starts an op and carries it out. last is the most recently finished op that the caller saw.
// again means that another op came first, and the caller must check again.
func (p *Machine) begin(ctx context.Context, q podapi.PhaseRequest, last *running) (reply podapi.PhaseReply, again bool, err error) {
	if !p.claim(ctx) {
		return reply, false, unanswered(ctx)
	}
	defer func() { p.turn <- struct{}{} }()
	p.mu.Lock()
	if p.running != nil {
		p.mu.Unlock()
		return reply, true, nil
	}
	// It was carried out while we waited for the turn, or has failed between two tries of the leader.
	if r := p.last; r != nil && same(r.q, q) && (r != last || r.err != nil && !r.told.Load()) {
		p.mu.Unlock()
		reply, err = r.result(ctx)
		return reply, false, err
	}
	v := p.state.admit(q)
	if !v.run {
		p.mu.Unlock()
		if v.cached != nil {
			return *v.cached, false, nil
		}
		return reply, false, v.refusal
	}
	epoch := p.state.Epoch
	// From here on the op is independent of the request: the loss of the leader does not interrupt it,
	// but its deadline does.
	opCtx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	run := &running{q: q, cancel: cancel, done: make(chan struct{})}
	p.running = run
	p.mu.Unlock()
	defer cancel(nil)

	if v.preempt {
		if err = p.giveUp(opCtx, epoch); err != nil { // the attempt is void now, so a repetition gets further
			err = apierror.New(apierror.Unavailable, "%w", err)
		}
	}
	if err == nil {
		p.mu.Lock()
		p.state = p.state.begin(q, p.now())
		p.mu.Unlock()
		if v.rename {
			p.work.Renamed(q.Header)
		}
		go run.observe(opCtx) // ends with the op
		reply, err = p.perform(opCtx, q)
	}
	p.mu.Lock()
	run.reply, run.err = reply, err
	run.told.Store(ctx.Err() == nil)
	p.running, p.last = nil, run
	close(run.done)
	p.mu.Unlock()
	p.alarm()
	return reply, false, err
}

// claim takes the turn for an op, and interrupts the work of Idle for it. It fails when ctx ends.
func (p *Machine) claim(ctx context.Context) bool {
	for {
		select {
		case <-p.turn:
			return true
		case p.yield <- struct{}{}:
		case <-ctx.Done():
			return false
		}
	}
}

// perform runs the op within its deadline and records how it ended.
func (p *Machine) perform(ctx context.Context, q podapi.PhaseRequest) (podapi.PhaseReply, error) {
	if q.DeadlineMS > 0 {
		var cancel context.CancelFunc
		ctx, cancel = progress.Following(ctx, time.Duration(q.DeadlineMS)*time.Millisecond, func() uint64 { return progress.Count() + p.heard.Load() })
		defer cancel()
	}
	start, count := p.now(), progress.Count()
	reply, err := p.work.Do(ctx, q)
	p.mu.Lock()
	p.state = p.state.finish(q.Op, reply, err == nil)
	if err == nil && progress.Count() != count {
		p.state = p.state.progressed(p.now())
	}
	p.mu.Unlock()
	ev := p.log.Debug()
	if err != nil {
		ev = p.log.Warn().Err(err)
	}
	ev.Str("op", string(q.Op)).Uint64("epoch", uint64(q.Epoch)).Uint64("attempt", q.Attempt).
		Dur("dur_ms", p.now()-start).Msg("phase")
	if err == nil {
		return reply, nil
	}
	return reply, failure(err)
}

// observe finds out what an op waits for while it makes no progress.
func (r *running) observe(ctx context.Context) {
	count := progress.Count()
	for range wait.Ticks(ctx, time.Second) {
		if now := progress.Count(); now != count {
			count = now
			r.awaited.Store(nil)
		} else {
			r.awaited.Store(new(progress.Awaited()))
		}
	}
}

// Awaited returns what the op under way waits for, "" if it makes progress or that is not known.
func (p *Machine) Awaited() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running != nil {
		if what := p.running.awaited.Load(); what != nil {
			return *what
		}
	}
	return ""
}

// Heard takes podapi.Lease.Progress. While any pod of the job makes progress, this one waits for it.
func (p *Machine) Heard(count uint64) {
	if count == 0 || p.heard.Swap(count) == count {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state = p.state.progressed(p.now())
}

// unanswered is the error of a request that ended before its op finished or began.
func unanswered(ctx context.Context) error {
	return apierror.New(apierror.Unavailable, "%w", ctx.Err())
}

// failure gives the error of an op its code.
func failure(err error) error {
	code := apierror.Impossible
	switch {
	case errors.Is(err, podapi.ErrRetry):
		code = apierror.NotNow
	case errors.Is(err, job.ErrConflict):
		return apierror.New(code, "%w", err).WithExit(job.ExitConflict)
	case errors.As(err, new(*helper.MissingError)):
		return apierror.New(apierror.Refused, "%w", err).WithExit(job.ExitConflict)
	case aside.LacksRoom(err):
		return apierror.New(apierror.NoSpace, "%w", err).WithExit(job.ExitConflict)
	case apierror.FullDisk(err):
		code = apierror.NoSpace
	}
	return apierror.New(code, "%w", err)
}

// giveUp voids the current attempt, durably, before the ranks go on.
// Precondition: the caller has the turn.
func (p *Machine) giveUp(ctx context.Context, epoch job.Epoch) error {
	p.mu.Lock()
	p.state = p.state.voided()
	void := p.state.Void
	p.mu.Unlock()
	if err := p.void(void); err != nil {
		// In memory the attempt is void all the same; the record matters only
		// if this supervisor dies, and then its ranks are lost with it.
		p.log.Error().Err(err).Msg("void record not written")
	}
	if err := p.work.GiveUp(context.WithoutCancel(ctx), epoch); err != nil {
		return fmt.Errorf("give up epoch %d: %w", epoch, err)
	}
	return nil
}

// alarm makes watch look at the deadline again.
func (p *Machine) alarm() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// Watch lets the pod go on by itself when its deadline passes between freeze and
// resume. It returns when ctx ends.
func (p *Machine) Watch(ctx context.Context) error {
	t := time.NewTimer(time.Hour)
	defer t.Stop()
	for {
		p.mu.Lock()
		stalled, wait := p.state.Stage.stalled(), p.state.Deadline-p.now()
		p.mu.Unlock()
		if !stalled {
			wait = time.Hour
		}
		t.Reset(max(wait, 0))
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-p.wake:
		case <-t.C:
			p.expire(ctx)
		}
	}
}

// expire gives the current attempt up if its deadline has passed. An op under way
// has the same deadline and ends first.
func (p *Machine) expire(ctx context.Context) {
	if !wait.For(ctx, p.turn) {
		return
	}
	defer func() { p.turn <- struct{}{} }()
	p.mu.Lock()
	due, epoch := p.state.expired(p.now()), p.state.Epoch
	p.mu.Unlock()
	if !due {
		return
	}
	p.log.Warn().Uint64("epoch", uint64(epoch)).Msg("no word from the leader within the deadline; the ranks go on")
	if err := p.giveUp(ctx, epoch); err != nil {
		p.log.Error().Err(err).Msg("pod did not go on")
	}
}

// Look returns a copy of the state.
func (p *Machine) Look() State {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state
}

// Idle runs f while the ranks run and no op is under way. In any other stage it does nothing. The
// context of f is cancelled when an op arrives: the ranks of all other pods stand still while it waits.
func (p *Machine) Idle(ctx context.Context, f func(context.Context) error) error {
	if !wait.For(ctx, p.turn) {
		return ctx.Err()
	}
	defer func() { p.turn <- struct{}{} }()
	if p.Look().Stage != idle() {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		if wait.For(ctx, p.yield) {
			cancel()
		}
	}()
	return f(ctx)
}
