package lead

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/nodeapi"
	"github.com/lampause/lampause/scheduler/conduct"
)

// meeting is the outcome of a PMI barrier.
type meeting struct {
	conduct.BarrierAnswer
	name string                // of the nodeapi.Exchange with its data
	sent map[job.PodIndex]bool // pods whose nodes have that
}

// spreads reports whether the data of a barrier are worth the tree. Sent to each pod by the leader, they would
// grow with the square of the job.
func (a *actor) spreads(b conduct.BarrierAnswer) bool {
	return a != nil && a.relay != nil && len(b.Tickets) > a.relay.Width() && len(b.Reply.Puts) > 0
}

// spread sends the data of a barrier to the nodes of the job. Those that it misses get them with their answer.
func (a *actor) spread(ctx context.Context, term uint64, b conduct.BarrierAnswer) meeting {
	m := meeting{BarrierAnswer: b, name: fmt.Sprint(term, ".", b.Tickets[0]), sent: map[job.PodIndex]bool{}}
	puts, err := json.Marshal(b.Reply.Puts)
	j := a.state().Jobs[b.Job]
	if err != nil || j == nil {
		return m
	}
	var asks []nodeapi.Ask
	for _, p := range j.Pods {
		if p.Node != "" {
			id := job.PodID{Job: b.Job, Pod: p.Index}
			asks = append(asks, newAsk(conduct.Ref(p.Index), p.Node, id, nodeapi.ShortMax, nodeapi.Met, nodeapi.Exchange{Name: m.name, Puts: puts}, ""))
		}
	}
	if len(asks) == 0 {
		return m
	}
	for i, d := range a.relay.Call(ctx, asks) {
		m.sent[asks[i].Pod.Pod] = d.Failure == nil
	}
	return m
}

// meet answers the arrivals at a barrier.
func (t *term) meet(m meeting) {
	for _, id := range m.Tickets {
		t.settle(id, m)
	}
}

// barrier waits until every pod of the job has arrived.
func (t *term) barrier(ctx context.Context, f podapi.Barrier) (out nodeapi.BarrierAnswer, err error) {
	a, err := t.ask(ctx, func(id conduct.Ticket) conduct.Event { return conduct.Barrier{Ticket: id, Barrier: f} })
	if err != nil {
		return out, err
	}
	m, ok := a.(meeting)
	if !ok {
		return out, fmt.Errorf("answer of type %T to a barrier", a)
	}
	return m.answer(f.Pod)
}

// answer returns what the node of a pod is told.
func (m meeting) answer(p job.PodIndex) (out nodeapi.BarrierAnswer, err error) {
	if m.Stale {
		return out, apierror.New(apierror.Stale, "barrier of an older incarnation")
	}
	if out.BarrierReply = m.Reply; m.sent[p] {
		out.Puts, out.Sent = nil, m.name
	}
	return out, nil
}
