package conduct

import (
	"cmp"
	"container/heap"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/scheduler"
)

// scope groups the requests of a phase, so that they can be dropped together.
// Answers that come after its end are ignored.
type scope struct {
	over bool
	turns
}

// call is a request in flight, or waiting to be repeated.
type call struct {
	ref     Ref // of the newest try
	first   Ref // orders calls by their age
	scope   *scope
	make    func(ref Ref, timeout time.Duration) Action
	done    func(Done)
	limit   time.Duration // from the first try to until
	until   time.Duration // no repetition that would begin later than this; 0 = repeat for ever
	each    time.Duration // time-out of one try
	late    time.Duration // in flight: taken as unreachable when no answer came by then
	retryAt time.Duration // not in flight: when to try again; 0 = in flight
	tries   time.Duration // no repetition later than this, however long one try may take; 0 = see until
	gone    func() bool   // reports that the node asked is dead; may be nil
	again   bool          // repeat also after a NotNow
	always  bool          // repeat after every failure
	patient time.Duration // repeat after every failure that comes before this
	work    *follower     // moves until; nil for a request that takes no work
	begun   time.Duration // of the first try
	sent    time.Duration // of the newest
	waited  time.Duration // in tries whose time ran out
	refused time.Duration // no repetition after a NotNow later than this, as each may look like progress; 0 = none came
}

// slack is how long after its timeout an answer may still arrive.
const slack = time.Second

// request sends an action within a scope and calls done exactly once with its outcome, unless the scope ends
// first. An action that cannot be delivered is repeated for at most limit (0 = for ever). The parameter each
// bounds a single try.
func (l *Leader) request(s *scope, limit, each time.Duration, mk func(Ref, time.Duration) Action, done func(Done)) *call {
	c := &call{scope: s, make: mk, done: done, limit: limit, each: each}
	if l.atOnce > 0 && takesTurns(mk(0, each)) {
		l.enqueue(c)
	} else {
		l.begin(c)
	}
	return c
}

// begin makes the first try of a request.
func (l *Leader) begin(c *call) {
	if c.limit > 0 && c.until == 0 {
		c.until = l.now + c.limit
	}
	c.begun = l.now
	l.send(c)
	c.first = c.ref
}

func (l *Leader) send(c *call) {
	l.lastRef++
	timeout := c.each
	if c.until > 0 {
		timeout = min(timeout, max(c.until-l.now, time.Millisecond))
	}
	delete(l.calls, c.ref)
	c.ref, c.retryAt, c.sent, c.late = l.lastRef, 0, l.now, l.now+timeout+slack
	l.calls[c.ref] = c
	heap.Push(&l.alarms, alarm{c.late, c.ref})
	l.emit(c.make(c.ref, timeout))
}

// complete passes an answer to the requester, or plans a repetition.
func (l *Leader) complete(d Done) {
	c := l.calls[d.Ref]
	if c == nil || c.retryAt != 0 {
		return
	}
	if c.scope.over {
		delete(l.calls, c.ref)
		return
	}
	outlasted := d.Failure != nil && d.Failure.Code == apierror.Unavailable && c.outlasted(l.now)
	if outlasted {
		c.extend(l.now)
	}
	if d.Failure != nil && d.Failure.Code == apierror.Unavailable && l.guard.outage.excuses(c.sent) {
		c.restart(l.now)
	}
	if d.Failure != nil && l.repeats(c, d.Failure.Code) {
		c.retryAt = l.now + l.cfg.Retry
		heap.Push(&l.alarms, alarm{c.retryAt, c.ref})
		return
	}
	if outlasted && 2*c.waited > l.now-c.begun { // else the node was out of reach, and the last try had little time
		d.Failure = &apierror.Error{Code: apierror.Unavailable, Text: c.work.stalled()}
	}
	delete(l.calls, c.ref)
	c.done(d)
}

// restart gives a request all its time again.
func (c *call) restart(now time.Duration) {
	if c.until > 0 {
		c.until = now + c.limit
	}
	if c.tries > 0 {
		c.tries += now - c.begun
	}
	c.begun, c.waited = now, 0
}

// repeats reports whether a request is tried again after a failure.
func (l *Leader) repeats(c *call, code apierror.Code) bool {
	at := l.now + l.cfg.Retry
	if c.work != nil && code == apierror.NotNow {
		if c.refused = cmp.Or(c.refused, c.until); at >= c.refused {
			return false
		}
	}
	wanted := code == apierror.Unavailable || code == apierror.NotNow && c.again || c.always || l.now < c.patient
	return wanted && (c.until == 0 || at < c.until) && (c.tries == 0 || at < c.tries) && (c.gone == nil || !c.gone())
}

// dropGone fails the requests to nodes that were declared dead.
func (l *Leader) dropGone() {
	var gone []*call
	for _, c := range l.calls {
		if c.gone != nil && c.gone() {
			gone = append(gone, c)
		}
	}
	for _, c := range byAge(gone) {
		if !c.scope.over {
			c.retryAt, c.until, c.work = 0, l.now, nil
			l.complete(Done{Ref: c.ref, Failure: &apierror.Error{Code: apierror.Unavailable, Text: "the node was declared dead"}})
		}
	}
}

func byAge(calls []*call) []*call {
	slices.SortFunc(calls, func(a, b *call) int { return cmp.Compare(a.first, b.first) })
	return calls
}

// tickCalls repeats the requests whose time has come, and fails those that are overdue.
func (l *Leader) tickCalls() {
	var due []*call
	for c := l.soonest(); c != nil && c.due() <= l.now; c = l.soonest() {
		heap.Pop(&l.alarms)
		due = append(due, c)
	}
	for _, c := range slices.Compact(byAge(due)) {
		switch {
		case c.scope.over:
			delete(l.calls, c.ref)
		case c.retryAt > 0:
			l.send(c)
		default:
			l.complete(Done{Ref: c.ref, Failure: &apierror.Error{Code: apierror.Unavailable, Text: "no answer in time"}})
		}
	}
}

func (l *Leader) nextCall(d *deadline) {
	if c := l.soonest(); c != nil {
		d.by(c.due())
	}
}

// due is when the call is repeated, or overdue.
func (c *call) due() time.Duration { return cmp.Or(c.retryAt, c.late) }

// soonest returns the call that is due first, nil when there is none. Afterwards its alarm is at the top of
// the heap: obsolete alarms before it are dropped, along with the calls of ended scopes.
func (l *Leader) soonest() *call {
	for ; len(l.alarms) > 0; heap.Pop(&l.alarms) {
		switch c := l.calls[l.alarms[0].ref]; {
		case c == nil:
		case c.scope.over:
			delete(l.calls, c.ref)
		case c.due() == l.alarms[0].at:
			return c
		}
	}
	return nil
}

// propose puts a command into the log and calls done with its outcome. It repeats
// the command until raft answers or the term ends.
func (l *Leader) propose(s *scope, c scheduler.Command, done func(Done)) {
	if c.DeclareDead != nil || c.Recover != nil {
		l.decided = l.now
	}
	l.request(s, 0, l.cfg.ProposeMax, func(ref Ref, timeout time.Duration) Action {
		return Propose{Ref: ref, Command: c, Timeout: timeout}
	}, done)
}
