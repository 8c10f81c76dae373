package lead

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// A step of the core that never ends delays no lease. Nodes that are dead, or about to be declared so, get none.
func TestLeasesDoNotWaitForTheCore(t *testing.T) {
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	s := &replica{st: scheduler.State{
		Nodes: map[job.NodeID]scheduler.Node{"n1": {ID: "n1", Boot: 1, State: scheduler.Alive}, "n2": {ID: "n2", Boot: 1, State: scheduler.Alive}},
		Jobs:  map[job.ID]*scheduler.Job{7: {ID: 7, State: job.Running, Pods: []scheduler.Pod{{Node: "n1", Boot: 1}}}},
	}}
	var state atomic.Pointer[scheduler.State]
	state.Store(&scheduler.State{Nodes: s.st.Nodes})
	term := newTerm(1, &actor{state: state.Load, propose: func(context.Context, scheduler.Command) error { return nil }}, nil, lamdtest.Log(t))
	l := New(Config{Scheduler: s})
	l.set(term)
	healthy, silent := scheduler.NodeRef{Node: "n1", Boot: 1}, scheduler.NodeRef{Node: "n2", Boot: 1}
	term.event(conduct.Suspect{Node: healthy})
	term.event(conduct.Evidence{Node: silent})
	running.Go(func() { term.run(ctx, conduct.Config{}, state.Load, func(uint64) <-chan struct{} { return nil }) })
	lamdtest.Eventually(t, "the first steps", func() bool { return term.verdicts.Load() != nil })
	if ok, err := term.renew(ctx, silent); ok || err != nil {
		t.Errorf("a node with a verdict: renewed %v, %v", ok, err)
	}
	term.post(func(*conduct.Leader) []conduct.Action {
		<-ctx.Done()
		return nil
	})
	if g, err := l.lease(ctx, nodeapi.LeaseAsk{Node: "n1", Boot: 1, Pods: []nodeapi.PodKey{{Job: 7}}}); err != nil || len(g.Headers) != 1 || ctx.Err() != nil {
		t.Errorf("while the core is busy: %+v, %v", g, err)
	}
	state.Store(&scheduler.State{})
	if term.renewAtOnce(healthy) {
		t.Error("a node got a lease after its death, of which the core has not heard")
	}
}
