package lead

import (
	"fmt"
	"maps"
	"testing"

	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// The data of a barrier go through the tree. The leader's answers stay short however many pods there are, except
// to a node that has missed the data, as n06 does here.
func TestBarrierOfManyPods(t *testing.T) {
	for _, n := range []int{20, 80} {
		j, b := &scheduler.Job{ID: 7}, conduct.BarrierAnswer{Job: 7, Reply: podapi.BarrierReply{Seq: 1, Puts: map[string]string{}}}
		for i := range n {
			j.Pods = append(j.Pods, scheduler.Pod{Index: job.PodIndex(i), Node: nodeName(i)})
			b.Tickets, b.Reply.Puts[fmt.Sprint("key", i)] = append(b.Tickets, conduct.Ticket(i+1)), "address"
		}
		a := &actor{state: func() *scheduler.State { return &scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: j}} }}
		a.relay = wideRelay{t, func(id job.NodeID, ask nodeapi.Ask) (any, error) {
			return taken(lamdtest.JSON(t, ask.Body), func(x nodeapi.Exchange) error {
				var puts map[string]string
				if lamdtest.Parse(t, x.Puts, &puts); x.Name != "3.1" || ask.Pod.Pod != podOf(id) || !maps.Equal(puts, b.Reply.Puts) {
					t.Errorf("%s gets %q for pod %v", id, x.Name, ask.Pod)
				}
				return nil
			})
		}}
		if !a.spreads(b) {
			t.Fatalf("%d pods are answered one by one", n)
		}
		m := a.spread(lamdtest.Context(t), 3, b)
		for p := range job.PodIndex(n) {
			got, err := m.answer(p)
			if missed := p == 6; err != nil || got.Seq != 1 || missed != (len(got.Puts) == n) || missed == (got.Sent == "3.1" && got.Puts == nil) {
				t.Errorf("pod %d of %d: %d keys, %q, %v", p, n, len(got.Puts), got.Sent, err)
			}
		}
	}
}
