package lead

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/test/faketime"
)

func TestSilentNodes(t *testing.T) {
	st := &scheduler.State{
		Nodes: map[job.NodeID]scheduler.Node{
			"n2":  {ID: "n2", State: scheduler.Alive, Boot: 2},
			"n10": {ID: "n10", State: scheduler.Alive, Boot: 1},
		},
		Jobs: map[job.ID]*scheduler.Job{7: {ID: 7, State: job.Running, Pods: []scheduler.Pod{{Node: "n2", Boot: 2}}}},
	}
	var r roll
	start := time.Unix(1000, 0)
	n2, n10 := scheduler.NodeRef{Node: "n2", Boot: 2}, scheduler.NodeRef{Node: "n10", Boot: 1}
	old := scheduler.NodeRef{Node: "n2", Boot: 1}
	for _, ref := range []scheduler.NodeRef{n2, n10, old} {
		r.hear(ref, true, start)
	}
	if late, _ := r.silent(st, start.Add(lateAfter)); late != nil {
		t.Errorf("late too soon: %v", late)
	}
	if late, _ := r.silent(st, start.Add(lateAfter+1)); !slices.Equal(late, []scheduler.NodeRef{n2}) {
		t.Errorf("late %v, want n2", late)
	}
	if _, got := r.silent(st, start.Add(silenceMax)); got != nil {
		t.Errorf("too soon: %v", got)
	}
	if _, got := r.silent(st, start.Add(silenceMax+1)); !slices.Equal(got, []scheduler.NodeRef{n2}) {
		t.Errorf("silent %v, want n2 alone: n10 has no pods, the first life of n2 is over", got)
	}
	r.hear(n2, true, start.Add(silenceMax))
	if _, got := r.silent(st, start.Add(silenceMax+1)); got != nil {
		t.Errorf("heard again: %v", got)
	}
	r.hear(n2, false, start.Add(silenceMax))
	if _, got := r.silent(st, start.Add(3*silenceMax)); got != nil {
		t.Errorf("its pod is not built yet: %v", got)
	}
}

// TestManyLateNodes: a leader that was held up probes nobody for it.
func TestManyLateNodes(t *testing.T) {
	st := &scheduler.State{Nodes: map[job.NodeID]scheduler.Node{}, Jobs: map[job.ID]*scheduler.Job{7: {ID: 7, State: job.Running}}}
	var r roll
	start := time.Unix(1000, 0)
	for i, n := range []job.NodeID{"n1", "n2", "n3"} {
		st.Nodes[n] = scheduler.Node{ID: n, State: scheduler.Alive, Boot: 1}
		st.Jobs[7].Pods = append(st.Jobs[7].Pods, scheduler.Pod{Node: n, Boot: 1})
		r.hear(scheduler.NodeRef{Node: n, Boot: 1}, true, start)
		if late, _ := r.silent(st, start.Add(lateAfter+1)); len(late) != []int{1, 2, 0}[i] {
			t.Errorf("of %d late nodes %v are probed", i+1, late)
		}
	}
}

// The watcher looks at nothing while requests come in time. It reports a node whose requests stop, however often
// other nodes ask.
func TestWatchSleepsUntilANodeIsLate(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		lost, other := scheduler.NodeRef{Node: "n1", Boot: 1}, scheduler.NodeRef{Node: "n2", Boot: 1}
		st := &scheduler.State{
			Nodes: map[job.NodeID]scheduler.Node{"n1": {ID: "n1", State: scheduler.Alive, Boot: 1}},
			Jobs:  map[job.ID]*scheduler.Job{7: {ID: 7, State: job.Running, Pods: []scheduler.Pod{{Node: "n1", Boot: 1}}}},
		}
		var r roll
		var looks int
		var late, silent []time.Duration
		last := time.Now().Add(50 * nodeapi.LeaseRenew)
		ctx, cancel := context.WithDeadline(t.Context(), last.Add(time.Second-1))
		defer cancel()
		var watcher sync.WaitGroup
		watcher.Go(func() {
			r.watch(ctx, func() *scheduler.State { looks++; return st },
				func(scheduler.NodeRef) { late = append(late, time.Since(last)/time.Millisecond) },
				func(scheduler.NodeRef) { silent = append(silent, time.Since(last)/time.Millisecond) })
		})
		for i := 0; ctx.Err() == nil; i++ {
			if r.hear(other, true, time.Now()); i%10 == 0 && !time.Now().After(last) {
				r.hear(lost, true, time.Now())
			}
			time.Sleep(nodeapi.LeaseRenew / 10)
		}
		watcher.Wait()
		if !slices.Equal(late, []time.Duration{300, 400, 500, 600, 700, 800}) || !slices.Equal(silent, []time.Duration{900}) || looks != 7 {
			t.Errorf("late after %d ms, silent after %d ms, %d looks", late, silent, looks)
		}
	})
}
