package lead

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"runtime"
	"sync"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler/conduct"
)

// serveBarriers takes arrivals at PMI barriers. All pods send their ranks' addresses at once, so only half of the cores
// decode these, and the others stay free for leases.
func (l *Lead) serveBarriers() http.HandlerFunc {
	decoding := make(chan struct{}, max(runtime.GOMAXPROCS(0)/2, 1))
	return func(w http.ResponseWriter, r *http.Request) {
		var arrival podapi.Barrier
		body, err := io.ReadAll(io.LimitReader(r.Body, nodeapi.MaxBody))
		if err == nil {
			decoding <- struct{}{}
			err = json.Unmarshal(body, &arrival)
			<-decoding
		}
		if err != nil {
			apierror.Write(w, apierror.New(apierror.Malformed, "malformed request body: %w", err))
			return
		}
		out, err := l.barrier(r.Context(), arrival)
		if err != nil {
			apierror.Write(w, err)
			return
		}
		nodeapi.WriteJSON(w, out)
	}
}

// meeting is the outcome of a PMI barrier.
type meeting struct {
	conduct.BarrierAnswer
	exchange *exchange // nil: the data are in each answer
}

// exchange is the data of a barrier on their way through the tree. Sent to each pod by the leader, they would grow
// with the square of the job. That includes pods that ask again meanwhile, or later.
type exchange struct {
	job  job.ID
	name string        // as in nodeapi.Exchange
	done chan struct{} // closed when sent is complete
	sent sync.Map      // of the pods whose nodes have the data, and have not been told to use them
}

// meetingOf returns the outcome for an answer. With fresh, the caller has to spread it.
func (t *term) meetingOf(b conduct.BarrierAnswer) (m meeting, fresh bool) {
	m = meeting{b, t.exchanges[b.Round]}
	if a := t.actor; m.exchange != nil || a == nil || a.relay == nil || b.Answered <= a.relay.Width() || len(b.Reply.Puts) == 0 {
		return m, false
	}
	jobs := t.actor.state().Jobs
	maps.DeleteFunc(t.exchanges, func(_ conduct.Ticket, x *exchange) bool { return jobs[x.job] == nil || jobs[x.job].State.Final() })
	m.exchange = &exchange{job: b.Job, name: fmt.Sprint(t.number, ".", b.Round), done: make(chan struct{})}
	t.exchanges[b.Round] = m.exchange
	return m, true
}

// spread sends the data of a barrier to the nodes of the job. Those that it misses get them with their answer.
func (a *actor) spread(ctx context.Context, m meeting) {
	defer close(m.exchange.done)
	x, err := nodeapi.NewExchange(m.exchange.name, m.Reply)
	j := a.state().Jobs[m.Job]
	if err != nil || j == nil {
		return
	}
	var asks []nodeapi.Ask
	for _, p := range j.Pods {
		if p.Node != "" {
			asks = append(asks, newAsk(conduct.Ref(p.Index), p.Node, job.PodID{Job: m.Job, Pod: p.Index}, x.Timeout(), nodeapi.Met, x, ""))
		}
	}
	if len(asks) == 0 {
		return
	}
	for i, d := range a.relay.Call(ctx, asks) {
		if d.Failure == nil {
			m.exchange.sent.Store(asks[i].Pod.Pod, true)
		}
	}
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
	return m.answer(ctx, f.Pod)
}

// answer returns what the node of a pod is told.
func (m meeting) answer(ctx context.Context, p job.PodIndex) (out nodeapi.BarrierAnswer, err error) {
	if m.Stale {
		return out, apierror.New(apierror.Stale, "barrier of an older incarnation")
	}
	if out.BarrierReply = m.Reply; m.exchange == nil {
		return out, nil
	}
	if !wait.For(ctx, m.exchange.done) {
		return nodeapi.BarrierAnswer{}, ctx.Err()
	}
	if _, sent := m.exchange.sent.LoadAndDelete(p); sent { // the node hands them out once
		out.Puts, out.Sent = nil, m.exchange.name
	}
	return out, nil
}
