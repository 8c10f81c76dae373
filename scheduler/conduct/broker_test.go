package conduct

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// brokered is a job of two pods on n1 and n2 under a leader that launched it,
// or took it over.
type brokered struct {
	t   *testing.T
	l   *Leader
	now time.Duration
}

func newBrokered(t *testing.T, adopted bool) *brokered {
	t.Helper()
	var st *scheduler.State
	apply := func(c scheduler.Command) {
		next, _ := scheduler.Step(st, 1, c)
		st = next
	}
	for _, n := range []job.NodeID{"n1", "n2", "n3"} {
		apply(scheduler.Command{Join: &scheduler.Join{Node: n, Addr: "10.0.0.1", Boot: 1, Session: 1, Slots: 2}})
	}
	b := &brokered{t: t, l: NewLeader(Config{}, 1, 0)}
	if !adopted {
		b.l.Step(0, Committed{State: st})
	}
	spec := simSpec(2, 0)
	spec.PPN = 1
	apply(scheduler.Command{Submit: &scheduler.Submit{Spec: spec}})
	apply(scheduler.Command{Started: &scheduler.Started{Job: 1, Incarnation: 1}})
	b.l.Step(0, Committed{State: st})
	return b
}

// arrive passes on an arrival and returns what is answered.
func (b *brokered) arrive(ticket Ticket, f podapi.Barrier) []BarrierAnswer {
	if f.Job == 0 {
		f.Job = 1
	}
	if f.Incarnation == 0 {
		f.Incarnation = 1
	}
	if f.Puts == nil {
		f.Puts = map[string]string{string(rune('a' + f.Pod)): "x"}
	}
	return actionsOf[BarrierAnswer](b.l.Step(b.now, Barrier{Ticket: ticket, Barrier: f}))
}

func (b *brokered) want(what string, got []BarrierAnswer, seq int, tickets ...Ticket) {
	b.t.Helper()
	if len(tickets) == 0 {
		if len(got) != 0 {
			b.t.Errorf("%s: answered %+v", what, got)
		}
		return
	}
	if len(got) != 1 || got[0].Stale || got[0].Job != 1 || got[0].Reply.Seq != seq || !slices.Equal(got[0].Tickets, tickets) {
		b.t.Errorf("%s: answered %+v", what, got)
	}
}

func TestBarriersOfOthersAreStale(t *testing.T) {
	for name, f := range map[string]podapi.Barrier{
		"unknown job":     {Header: podapi.Header{Job: 9}, Pod: 1, Seq: 3},
		"old incarnation": {Header: podapi.Header{Incarnation: 2}, Pod: 1, Seq: 3},
		"no such pod":     {Pod: 2, Seq: 3},
		"negative pod":    {Pod: -1, Seq: 3},
	} {
		b := newBrokered(t, false)
		got := b.arrive(7, f)
		if len(got) != 1 || !got[0].Stale || got[0].Reply.Seq != 3 || !slices.Equal(got[0].Tickets, []Ticket{7}) {
			t.Errorf("%s: %+v", name, got)
		}
		b.want(name, b.arrive(8, podapi.Barrier{Pod: 0, Seq: 3}), 3) // that one did not count
	}
	b := newBrokered(t, false)
	st := b.l.st
	next, _ := scheduler.Step(st, 2, scheduler.Command{End: &scheduler.End{Job: 1}})
	b.l.Step(0, Committed{State: next})
	if got := b.arrive(7, podapi.Barrier{Pod: 0, Seq: 1}); len(got) != 1 || !got[0].Stale {
		t.Errorf("an ended job: %+v", got)
	}
}

func TestBarrierIsCompleteWithAllPods(t *testing.T) {
	b := newBrokered(t, false)
	b.want("first", b.arrive(5, podapi.Barrier{Pod: 0, Seq: 1}), 1)
	b.want("the same again", b.arrive(6, podapi.Barrier{Pod: 0, Seq: 1}), 1)
	got := b.arrive(7, podapi.Barrier{Pod: 1, Seq: 1})
	b.want("last", got, 1, 5, 6, 7)
	if want := map[string]string{"a": "x", "b": "x"}; len(got) == 1 && !maps.Equal(got[0].Reply.Puts, want) {
		t.Errorf("puts %v", got[0].Reply.Puts)
	}
	b.want("a late repetition", b.arrive(8, podapi.Barrier{Pod: 1, Seq: 1}), 1, 8)
	b.want("a question", b.arrive(9, podapi.Barrier{Pod: 0, Seq: 2, Ask: true}), 2)
	b.want("is no arrival", b.arrive(10, podapi.Barrier{Pod: 1, Seq: 2}), 2)
	b.want("but waits", b.arrive(0, podapi.Barrier{Pod: 0, Seq: 2}), 2, 9, 10)
	b.want("nobody waits", b.arrive(0, podapi.Barrier{Pod: 0, Seq: 2}), 2)
	if _, ok := b.l.Next(); ok && len(actionsOf[PullBarriers](b.l.Step(time.Hour, Tick{}))) > 0 {
		t.Error("pods are asked for what the leader knows")
	}
}

// TestRepeatedBarriers: a pod that has completed one gets no data. Others get the same, under the same name.
func TestRepeatedBarriers(t *testing.T) {
	b := newBrokered(t, false)
	got := b.arrive(5, podapi.Barrier{Pod: 0, Seq: 1, Again: true})
	if b.want("at once", got, 1, 5); got[0].Reply.Puts != nil {
		t.Errorf("puts %v", got[0].Reply.Puts)
	}
	for i := range 2 {
		got = b.arrive(Ticket(6+i), podapi.Barrier{Pod: 1, Seq: 1})
		if b.want("it was an arrival", got, 1, Ticket(6+i)); len(got[0].Reply.Puts) != 2 || got[0].Round != 6 || got[0].Answered != 1+i {
			t.Errorf("answered %+v", got)
		}
	}
	for seq := range 2 * keepBarriers {
		b.arrive(0, podapi.Barrier{Pod: 0, Seq: 2 + seq})
	}
	b.want("a forgotten one", b.arrive(8, podapi.Barrier{Pod: 0, Seq: 1}), 1)
	b.want("is gathered anew", b.arrive(0, podapi.Barrier{Pod: 1, Seq: 1}), 1, 8)
}

func TestEarlyBarriers(t *testing.T) {
	b := newBrokered(t, false)
	b.want("early", b.arrive(5, podapi.Barrier{Pod: 0, Seq: 1, Early: true}), 1, 5)
	b.want("then the other", b.arrive(6, podapi.Barrier{Pod: 1, Seq: 1}), 1, 6)
	b.want("waits", b.arrive(7, podapi.Barrier{Pod: 0, Seq: 2}), 2)
	b.want("until early", b.arrive(8, podapi.Barrier{Pod: 0, Seq: 2, Early: true}), 2, 7, 8)
	b.want("a question at an early one", b.arrive(9, podapi.Barrier{Pod: 1, Seq: 2, Ask: true}), 2, 9)
}

// TestPodsAreAskedForBarriers: a new leader knows of no arrivals.
func TestPodsAreAskedForBarriers(t *testing.T) {
	b := newBrokered(t, true)
	b.now = time.Second
	acts := b.l.Step(b.now, Barrier{Ticket: 5, Barrier: podapi.Barrier{Header: podapi.Header{Job: 1, Incarnation: 1}, Pod: 0, Seq: 4}})
	if got := actionsOf[PullBarriers](acts); len(got) != 1 || got[0].Pod != 1 || got[0].Node != "n2" {
		t.Fatalf("asked %+v", acts)
	}
	b.want("early", b.arrive(6, podapi.Barrier{Pod: 0, Seq: 5, Early: true}), 5, 6)
	tick := func(at time.Duration) []PullBarriers {
		t.Helper()
		if next, ok := b.l.Next(); !ok || next > at {
			t.Errorf("at %v: the next tick is at %v, %t", at, next, ok)
		}
		b.now = at
		return actionsOf[PullBarriers](b.l.Step(at, Tick{}))
	}
	if got := tick(b.now + pullEvery); len(got) != 0 {
		t.Errorf("asked again before the first question was answered: %+v", got)
	}
	pulls := tick(b.now + pullEvery) // it was not
	if len(pulls) != 1 || pulls[0].Pod != 1 || pulls[0].Node != "n2" {
		t.Fatalf("asked %+v", pulls)
	}
	barrier := func(pod job.PodIndex, seq int) podapi.Barrier {
		return podapi.Barrier{Header: podapi.Header{Job: 1, Incarnation: 1}, Pod: pod, Seq: seq, Puts: map[string]string{"b": "y"}}
	}
	acts = b.l.Step(b.now, Done{Ref: pulls[0].Ref, Barriers: []podapi.Barrier{barrier(0, 6), barrier(1, 4)}})
	b.want("pulled", actionsOf[BarrierAnswer](acts), 4, 5)
	b.want("what another pod's answer says of a pod", b.arrive(11, podapi.Barrier{Pod: 1, Seq: 6}), 6)
	b.want("does not count", b.arrive(12, podapi.Barrier{Pod: 0, Seq: 6}), 6, 11, 12)
}

func TestOldBarriersAreForgotten(t *testing.T) {
	b := newBrokered(t, false)
	b.want("waits", b.arrive(1, podapi.Barrier{Pod: 0, Seq: 1}), 1)
	for seq := 2; seq < 5*keepBarriers; seq++ {
		b.arrive(0, podapi.Barrier{Pod: 0, Seq: seq})
		b.arrive(0, podapi.Barrier{Pod: 1, Seq: seq})
		if n := len(b.l.jobs[1].broker.seqs); n > seq {
			t.Fatalf("%d barriers kept", n)
		}
	}
	b.want("one with somebody waiting is not", b.arrive(0, podapi.Barrier{Pod: 1, Seq: 1}), 1, 1)
	for seq := 5 * keepBarriers; seq < 10*keepBarriers; seq++ {
		b.arrive(0, podapi.Barrier{Pod: 0, Seq: seq})
		b.arrive(0, podapi.Barrier{Pod: 1, Seq: seq})
	}
	if n := len(b.l.jobs[1].broker.seqs); n > 5*keepBarriers {
		t.Errorf("%d barriers kept", n)
	}
	c := newBrokered(t, false)
	for seq := range keepBarriers {
		c.arrive(0, podapi.Barrier{Pod: 0, Seq: seq})
	}
	if n := len(c.l.jobs[1].broker.seqs); n != keepBarriers {
		t.Errorf("%d barriers kept of %d", n, keepBarriers)
	}
	c.arrive(0, podapi.Barrier{Pod: 0, Seq: 5000})
	if n := len(c.l.jobs[1].broker.seqs); n != keepBarriers {
		t.Errorf("%d barriers kept of %d", n, keepBarriers+1)
	}
}

// TestBarrierCompletedEarlyOrAskedFor: the barrier of MPI_Finalize may be completed
// while pods are missing, which then pass it at once; asking is no arrival.
func TestBarrierCompletedEarlyOrAskedFor(t *testing.T) {
	l := &Leader{}
	c := &conductor{l: l, id: 1, inc: 1, j: &scheduler.Job{Pods: make([]scheduler.Pod, 3)}}
	c.broker = broker{c: c}
	c.broker.reset()
	arrive := func(pod job.PodIndex, ticket Ticket, early, ask bool) []Ticket {
		l.out = nil
		c.broker.arrive(podapi.Barrier{Pod: pod, Seq: 4, Early: early, Ask: ask}, ticket)
		var answered []Ticket
		for _, a := range l.out {
			if f, ok := a.(BarrierAnswer); ok && !f.Stale && f.Reply.Seq == 4 {
				answered = append(answered, f.Tickets...)
			}
		}
		return answered
	}
	for i, step := range []struct {
		pod        job.PodIndex
		early, ask bool
		want       []Ticket
	}{
		{0, false, false, nil},
		{1, false, true, nil}, // asks only
		{2, false, false, nil},
		{0, true, false, []Ticket{1, 2, 3, 4}}, // pod 1 is still missing
		{1, false, false, []Ticket{5}},
		{2, false, true, []Ticket{6}},
	} {
		if d := cmp.Diff(step.want, arrive(step.pod, Ticket(i+1), step.early, step.ask)); d != "" {
			t.Errorf("step %d: %s", i+1, d)
		}
	}
}
