package lead

import (
	"bytes"
	"fmt"
	"maps"
	"testing"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// The data of a barrier go through the tree. The leader's answers stay short however many pods there are, except
// to a node that has missed the data, as n06 does here.
func TestBarrierOfManyPods(t *testing.T) {
	for _, n := range []int{20, 80} {
		j, b := &scheduler.Job{ID: 7}, conduct.BarrierAnswer{Job: 7, Round: 1, Answered: n, Reply: podapi.BarrierReply{Seq: 1, Puts: map[string]string{}}}
		for i := range n {
			j.Pods = append(j.Pods, scheduler.Pod{Index: job.PodIndex(i), Node: nodeName(i)})
			b.Tickets, b.Reply.Puts[fmt.Sprint("key", i)] = append(b.Tickets, conduct.Ticket(i+1)), "address"
		}
		a := &actor{state: func() *scheduler.State { return &scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: j}} }}
		a.relay = wideRelay{t, func(id job.NodeID, ask nodeapi.Ask) (any, error) {
			return taken(lamdtest.JSON(t, ask.Body), func(x nodeapi.Exchange) error {
				var text bytes.Buffer
				var got podapi.BarrierReply
				err := x.WriteReply(&text)
				if lamdtest.Parse(t, text.Bytes(), &got); err != nil || x.Name != "3.1" || ask.Pod.Pod != podOf(id) || !maps.Equal(got.Puts, b.Reply.Puts) {
					t.Errorf("%s gets %q for pod %v", id, x.Name, ask.Pod)
				}
				return nil
			})
		}}
		term, ctx := newTerm(3, a, nil, zerolog.Nop()), lamdtest.Context(t)
		first, fresh := term.meetingOf(b)
		b.Tickets, b.Answered = []conduct.Ticket{999}, n+1
		m, again := term.meetingOf(b) // of a pod that asks again
		if !fresh || again {
			t.Fatalf("%d pods: the data go through the tree: %t, and once more: %t", n, fresh, again)
		}
		go a.spread(ctx, first)
		for p := range job.PodIndex(n) {
			got, err := m.answer(ctx, p)
			if missed := p == 6; err != nil || got.Seq != 1 || missed != (len(got.Puts) == n) || missed == (got.Sent == "3.1" && got.Puts == nil) {
				t.Errorf("pod %d of %d: %d keys, %q, %v", p, n, len(got.Puts), got.Sent, err)
			}
		}
		if got, err := m.answer(ctx, 0); err != nil || len(got.Puts) != n {
			t.Errorf("a node that has handed out the data gets %d keys: %v", len(got.Puts), err)
		}
	}
}
