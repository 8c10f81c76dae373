package lead

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// term drives one conduct.Leader for one term: one goroutine owns the core; all others post
// functions to it. Actions run in goroutines of their own and post their answers.
type term struct {
	number uint64
	actor  *actor
	log    zerolog.Logger
	drop   func(conduct.Drop)

	examine func(scheduler.NodeRef) // Config.Answers

	roll     roll
	progress progress
	contacts *contacts
	clock    wakeClock
	verdicts atomic.Pointer[[]scheduler.NodeRef] // conduct.Leader.Verdicts; nil until the core has served its queue once

	exchanges map[conduct.Ticket]*exchange // by conduct.BarrierAnswer.Round; only for the goroutine of the core

	wake chan struct{} // capacity 1: the queue is not empty
	over chan struct{} // closed when the queue is not served any more

	mu      sync.Mutex // guards all below
	queue   []func(*conduct.Leader) []conduct.Action
	ended   bool
	tickets map[conduct.Ticket]chan<- any // conduct.Answer or meeting; capacity 1
	last    conduct.Ticket
}

func newTerm(number uint64, a *actor, drop func(conduct.Drop), log zerolog.Logger) *term {
	return &term{
		number: number, actor: a, drop: drop, log: log, contacts: newContacts(number), exchanges: map[conduct.Ticket]*exchange{},
		wake: make(chan struct{}, 1), over: make(chan struct{}), tickets: map[conduct.Ticket]chan<- any{},
	}
}

// post queues work for the core; false when the lead has ended.
func (t *term) post(f func(*conduct.Leader) []conduct.Action) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.postLocked(f)
}

// postLocked is post for a caller that holds mu.
func (t *term) postLocked(f func(*conduct.Leader) []conduct.Action) bool {
	if t.ended {
		return false
	}
	t.queue = append(t.queue, f)
	select {
	case t.wake <- struct{}{}:
	default:
	}
	return true
}

// event queues an event for the core.
func (t *term) event(ev conduct.Event) bool {
	return t.post(func(c *conduct.Leader) []conduct.Action { return c.Step(t.now(), ev) })
}

// now is the core's clock. If it cannot be read (Linux has it since 2.6.39), it does not
// advance, so nothing expires early.
func (t *term) now() time.Duration {
	ns, err := nodeapi.BootTime()
	if err != nil {
		t.log.Error().Err(err).Msg("no clock")
		return t.clock.at
	}
	now, slept := t.clock.read(time.Duration(ns))
	if slept > 0 {
		t.log.Warn().Dur("dur_ms", slept).Msg("this daemon stood still; that time counts for nobody's silence")
	}
	return now
}

// run drives the core until ctx ends. state is the replicated state, and
// after(i) is closed once it is newer than index i.
func (t *term) run(ctx context.Context, cfg conduct.Config, state func() *scheduler.State, after func(uint64) <-chan struct{}) {
	core := conduct.NewLeader(cfg, t.number, t.now())
	var jobs sync.WaitGroup
	defer func() {
		t.end()
		jobs.Wait()
	}()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	st := state()
	t.carryOut(ctx, &jobs, core.Step(t.now(), conduct.Committed{State: st}))
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		t.arm(timer, core)
		select {
		case <-ctx.Done():
			return
		case <-after(st.Index):
			st = state()
			t.event(conduct.Committed{State: st}) // behind the leases that were granted before, see renewAtOnce
		case <-timer.C:
			t.carryOut(ctx, &jobs, core.Step(t.now(), conduct.Tick{}))
		case <-t.wake:
			for _, f := range t.take() {
				t.carryOut(ctx, &jobs, f(core))
			}
			t.verdicts.Store(new(core.Verdicts()))
		}
	}
}

// arm sets the timer to the core's next deadline, or to the next look at the
// clock.
func (t *term) arm(timer *time.Timer, core *conduct.Leader) {
	pause := wait.UntilTick(lookEvery)
	if at, ok := core.Next(); ok {
		pause = min(max(at-t.now(), 0), pause)
	}
	timer.Reset(pause)
}

func (t *term) take() []func(*conduct.Leader) []conduct.Action {
	t.mu.Lock()
	defer t.mu.Unlock()
	q := t.queue
	t.queue = nil
	return q
}

// end refuses everything from now on, and notifies the waiters.
func (t *term) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = true
	close(t.over)
	for id, ch := range t.tickets {
		close(ch)
		delete(t.tickets, id)
	}
}

// carryOut starts every action; what goes to many nodes goes through the tree.
func (t *term) carryOut(ctx context.Context, jobs *sync.WaitGroup, acts []conduct.Action) {
	acts, batches := t.actor.batch(t.holdStarts(acts))
	for _, batch := range batches {
		jobs.Go(func() {
			for _, d := range t.actor.callAll(ctx, batch) {
				t.event(d)
			}
		})
	}
	for _, act := range acts {
		switch act := act.(type) {
		case conduct.Answer:
			t.settle(act.Ticket, act)
		case conduct.BarrierAnswer:
			m, fresh := t.meetingOf(act)
			if fresh {
				jobs.Go(func() { t.actor.spread(ctx, m) })
			}
			t.meet(m)
		case conduct.Drop:
			if act.Ref == 0 {
				jobs.Go(func() { t.drop(act) })
			} else {
				jobs.Go(func() { t.perform(ctx, act) })
			}
		case conduct.Examine:
			t.examine(act.Node)
		case conduct.Prefetch:
			jobs.Go(func() { t.log.Debug().Err(t.actor.prefetch(ctx, act)).Msg("prefetch of an image has ended") })
		default:
			jobs.Go(func() { t.perform(ctx, act) })
		}
	}
}

// holdStarts answers the orders to start pods whose ranks may not compute now: the pods of
// a new job begin with a lease.
func (t *term) holdStarts(acts []conduct.Action) []conduct.Action {
	return slices.DeleteFunc(acts, func(a conduct.Action) bool {
		s, ok := a.(conduct.StartPod)
		if !ok || t.contacts.may(s.Job, &s.Spec.Spec) {
			return false
		}
		t.event(conduct.Done{Ref: s.Ref, Failure: errAway})
		return true
	})
}

// perform carries out one action and posts its answer. The state that a
// proposal led to is posted before the answer, as conduct demands: the
// proposer's own state is read back by the actor.
func (t *term) perform(ctx context.Context, act conduct.Action) {
	start := time.Now()
	d := t.actor.do(ctx, act)
	ev := t.log.Trace()
	if d.Failure != nil {
		ev = t.log.Debug().Str("failure", d.Failure.Text).Str("code", string(d.Failure.Code))
	}
	ev.Type("action", act).Dur("dur_ms", time.Since(start)).Msg("action done")
	if _, ok := act.(conduct.Propose); ok {
		st := t.actor.state()
		t.event(conduct.Committed{State: st})
	}
	t.event(d)
}

// settle delivers the answer to a ticket.
func (t *term) settle(id conduct.Ticket, answer any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if ch, ok := t.tickets[id]; ok {
		ch <- answer // capacity 1, and each ticket is settled once
		delete(t.tickets, id)
	}
}

// ask posts an event that carries a ticket, and waits for the answer.
//
// Expected errors: nodeapi.ErrNotLeading, the context's.
func (t *term) ask(ctx context.Context, make func(conduct.Ticket) conduct.Event) (any, error) {
	ch := newTicket()
	t.mu.Lock()
	if t.ended {
		t.mu.Unlock()
		return nil, nodeapi.ErrNotLeading
	}
	t.last++
	id := t.last
	t.tickets[id] = ch
	t.mu.Unlock()
	defer t.settleNobody(id)
	if !t.event(make(id)) {
		return nil, nodeapi.ErrNotLeading
	}
	select {
	case a, ok := <-ch:
		if !ok {
			return nil, nodeapi.ErrNotLeading
		}
		return a, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func newTicket() chan any { return make(chan any, 1) }

// settleNobody forgets a ticket whose caller has gone.
func (t *term) settleNobody(id conduct.Ticket) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.tickets, id)
}

// verb carries out a user's verb. The core sees the present state first: the verb may
// follow from it.
func (t *term) verb(ctx context.Context, v conduct.Verb) (conduct.Answer, error) {
	t.event(conduct.Committed{State: t.actor.state()})
	a, err := t.ask(ctx, func(id conduct.Ticket) conduct.Event {
		v.Ticket = id
		return v
	})
	if err != nil {
		return conduct.Answer{}, err
	}
	ans, ok := a.(conduct.Answer)
	if !ok {
		return ans, fmt.Errorf("answer of type %T to a verb", a)
	}
	if f := ans.Failure; f != nil {
		f = f.Final() // the conductor has repeated what made sense
		return ans, f.WithExit(cmp.Or(f.Exit, job.ExitInternal))
	}
	return ans, nil
}

// look has the core answer a question between two steps.
//
// Expected errors: nodeapi.ErrNotLeading, the context's.
func look[T any](ctx context.Context, t *term, at func(*conduct.Leader) T) (T, error) {
	var none T
	ch := make(chan T, 1)
	if !t.post(func(c *conduct.Leader) []conduct.Action {
		ch <- at(c)
		return nil
	}) {
		return none, nodeapi.ErrNotLeading
	}
	select {
	case v := <-ch:
		return v, nil
	case <-t.over:
		return none, nodeapi.ErrNotLeading
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

// suspects lists the nodes under suspicion.
func (t *term) suspects(ctx context.Context) map[job.NodeID]bool {
	out := map[job.NodeID]bool{}
	ids, _ := look(ctx, t, (*conduct.Leader).Suspects) // without a leader nobody is suspected
	for _, id := range ids {
		out[id] = true
	}
	return out
}
